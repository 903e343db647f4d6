#!/usr/bin/env bash
# Runs CSharpier on the C# files: tools/csharpier.sh format | check
#
# The first run installs it into .venv with micromamba (a download of 43 MB). Without micromamba, the script says so and
# succeeds, because only those who change C# need it. The settings are in .editorconfig.
# Generated C# is not formatted: it exists only in the cache of compiled modules.
set -euo pipefail
cd "$(dirname "$0")/.."

csharpier_version=1.2.1
dotnet_version=10.0.0
prefix=$PWD/.venv/csharpier-$csharpier_version-dotnet-$dotnet_version

case ${1-} in
  format) arguments=(format --no-cache) ;;
  check) arguments=(check) ;;
  *) echo "usage: tools/csharpier.sh format|check" >&2; exit 2 ;;
esac

if [ ! -f "$prefix/.ready" ]; then
  if ! command -v micromamba >/dev/null; then
    echo "csharpier: skipped the C# files; install micromamba (https://mamba.readthedocs.io) to include them" >&2
    exit 0
  fi
  echo "csharpier: installing version $csharpier_version"
  rm -rf "$prefix"
  # --no-deps leaves out the .NET SDK and ICU, which take 600 MB and which CSharpier does not need.
  micromamba create --yes --quiet --no-deps --prefix "$prefix" --channel conda-forge \
    "csharpier==$csharpier_version" "dotnet-runtime==$dotnet_version" "dotnet-aspnetcore==$dotnet_version"
  touch "$prefix/.ready"
fi

export DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1  # run without ICU
# The files are named, because in a folder CSharpier would also format XML.
find . \( -path './.*' -o -path ./build -o -path ./dist \) -prune -o -name '*.cs' \
  -exec "$prefix/lib/dotnet/dotnet" "$prefix/libexec/csharpier/CSharpier.dll" "${arguments[@]}" {} +
