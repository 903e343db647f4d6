#!/usr/bin/env bash
# Creates or updates .venv, silently if it is up to date: tools/setup.sh run | console | dev
#
#   run      the run-time dependencies and an editable install of hvcluster
#   console  also the web console's dependencies
#   dev      also the test and development tools
#
# Safe to interrupt and to run concurrently. PYTHON=/path/to/python selects the interpreter. The default is python3,
# if it has at least the version in .python-version.
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:-run}
case $kind in
  run) lock=tools/locks/requirements.lock ;;
  console) lock=tools/locks/requirements-console.lock ;;
  dev) lock=tools/locks/requirements-dev.lock ;;
  *) echo "usage: tools/setup.sh run|console|dev" >&2; exit 2 ;;
esac

fail() { # WHAT REMEDY...
  printf 'setup: %s\n' "$1" >&2
  shift
  printf '       Remedy: %s\n' "$@" >&2
  exit 1
}

# Serialise concurrent runs of `make`.
if command -v flock >/dev/null; then
  exec 9>.venv.lock
  flock 9
fi

# The stamp file records the inputs, and the path, because a virtual environment cannot be moved.
made_from() { printf '%s' "$(cat "$1" pyproject.toml | cksum) $PWD"; }
want=$(made_from "$lock")
holds() { [ -f ".venv/.ready-$1" ] && [ "$(cat ".venv/.ready-$1")" = "$2" ]; }
if [ -x .venv/bin/python ] && holds "$kind" "$want"; then
  exit 0
fi

version=$(cat .python-version)
is_supported="import sys; sys.exit(sys.version_info < (${version/./, }))"
find_python() {
  local candidate
  for candidate in ${PYTHON:+"$PYTHON"} python3 "python$version"; do
    if command -v "$candidate" >/dev/null && "$candidate" -c "$is_supported" >/dev/null 2>&1; then
      echo "$candidate"
      return
    fi
    [ -z "${PYTHON:-}" ] || return 0 # never fall back from an explicit PYTHON
  done
}

usable() { # created at this path, with a supported Python and a working pip
  [ -x .venv/bin/python ] && .venv/bin/python -c "$is_supported" 2>/dev/null &&
    .venv/bin/python -m pip --version >/dev/null 2>&1 &&
    { [ ! -f .venv/.place ] || [ "$(cat .venv/.place)" = "$PWD" ]; }
}

if ! usable; then
  python=$(find_python)
  if [ -z "$python" ]; then
    requested=${PYTHON:-python3}
    found="is not installed"
    if command -v "$requested" >/dev/null; then found="is $("$requested" --version 2>&1 | head -n 1 || true)"; fi
    fail "hvcluster needs a newer Python: $version, but '$requested' $found" \
      "install it from python.org, or with your package manager, uv or pyenv" \
      "or name another interpreter: PYTHON=/path/to/python$version make ..."
  fi
  if ! "$python" -c 'import venv, ensurepip' 2>/dev/null; then
    fail "'$python' cannot make virtual environments: its venv or ensurepip module is missing" \
      "on Debian: apt-get install python3-venv"
  fi
  echo "setup: making .venv with $("$python" --version)"
  "$python" -m venv --clear .venv
  printf '%s' "$PWD" >.venv/.place
fi

rm -f .venv/.ready-*
echo "setup: installing from $lock (about a minute the first time)"
pip() { .venv/bin/python -m pip --disable-pip-version-check "$@"; }
pip install -qq --no-deps --require-hashes --requirement "$lock" ||
  fail "the packages of $lock could not be installed; see pip's output above" \
    "check that pip reaches a package index (proxy, CA bundle, mirror: see pip's own configuration), then try again"
pip install -qq --no-deps --no-build-isolation --editable .
pip check >/dev/null || fail "the installed packages conflict; see '.venv/bin/pip check'" "make clean, then try again"
# A larger environment also satisfies the smaller ones.
mark() { made_from "$2" >".venv/.ready-$1"; }
case $kind in
  console) mark run tools/locks/requirements.lock ;;
  dev) mark run tools/locks/requirements.lock && mark console tools/locks/requirements-console.lock ;;
esac
printf '%s' "$want" >".venv/.ready-$kind"
