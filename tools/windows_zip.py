"""`make windows-zip`: build a zip that runs the offline commands on 64-bit Windows, without installing anything.

    hvcluster/hvc.exe                 starts python/python.exe, wherever the folder is
    hvcluster/python/                 CPython from conda-forge, laid out like the embeddable distribution
    hvcluster/lib/                    the parts of hvcluster and the libraries that these commands import
    hvcluster/Export-HvCluster.ps1

By default, the zip gets the Python version that runs this module. Its bytecode is compiled here, so that a folder that
is read-only starts as fast as any other.
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from importlib import metadata, resources
from pathlib import Path
from typing import Final

import click

from analysis.importer.export_file import SCRIPT

ROOT: Final = Path(__file__).resolve().parents[1]
OWN: Final = (
    "analysis", "examples", "model", "runs", "sim", "node/core", "san/core", "frontends/cli",
    "orchestrator/driver/state_home.py", "orchestrator/safe_output.py", "orchestrator/waiting.py",
    "orchestrator/trust.py", "runtime/process/python_child.py",
)  # fmt: skip
"""The folders and files of hvcluster that the zip contains, besides the entry point."""
LIBRARIES: Final = (
    "ahocorasick-rs", "click", "defusedxml", "et-xmlfile", "evtx", "jinja2", "markupsafe", "msgspec", "ntstatus",
    "openpyxl", "pyyaml", "rich", "tomli-w",
)  # fmt: skip
"""The distributions that the zip contains, in the versions of the lock file."""
_BINARIES: Final = (
    "python.exe", "python3*.dll", "vcruntime140.dll", "vcruntime140_1.dll", "Library/bin/zlib*.dll",
    "Library/bin/ffi-*.dll", "Library/bin/libexpat.dll", "DLLs/_asyncio.pyd", "DLLs/_ctypes.pyd",
    "DLLs/_elementtree.pyd", "DLLs/_multiprocessing.pyd", "DLLs/_overlapped.pyd", "DLLs/_queue.pyd", "DLLs/_socket.pyd",
    "DLLs/pyexpat.pyd", "DLLs/select.pyd", "DLLs/unicodedata.pyd", "DLLs/_sqlite3.pyd", "Library/bin/sqlite3.dll",
)  # fmt: skip
"""The files of CPython's native code that the commands need. Without OpenSSL, `hashlib` uses its built-in code."""
_BINARY_PACKAGES: Final = ("python", "vc14_runtime", "libzlib", "libffi", "libexpat")
"""The conda packages that these files come from, except SQLite, which is in the public domain."""
_UNUSED_STANDARD_MODULES: Final = (
    "__pycache__", "distutils", "ensurepip", "idlelib", "lib2to3", "pydoc_data", "site-packages", "test", "tkinter",
    "turtledemo", "unittest", "venv",
)  # fmt: skip
OWN_VERSION: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
_README: Final = """\
hvcluster for Windows: assess a Hyper-V failover cluster, and explain its outages.

Nothing is installed, and no data leaves this machine. Open PowerShell in this folder, and run:

  .\\hvc assess contoso --html report.html     assess an example cluster
  .\\hvc explain C:\\Logs\\*.log                 explain the logs of Get-ClusterLog
  .\\hvc --help                                list the commands

To assess your own cluster, read Export-HvCluster.ps1, and run these as an administrator of the nodes.
The script needs the FailoverClusters and Hyper-V modules. It can also run on a node, without -Cluster.

  powershell -ExecutionPolicy Bypass -File .\\Export-HvCluster.ps1 -Cluster NAME
  .\\hvc import cluster.json prod.toml
  .\\hvc assess prod.toml --html report.html

This build was tested under Wine, not on Windows, and the script has never run against a real cluster.
"""


def build(output: Path, version: str = OWN_VERSION) -> None:
    """Write the zip, with this version of Python.

    Raises ClickException if micromamba is missing, and CalledProcessError if a download or the compiler fails.
    """
    if shutil.which("micromamba") is None:
        raise click.ClickException("micromamba is needed to download CPython for Windows; install it, and try again")
    with tempfile.TemporaryDirectory(prefix="hvcluster-zip-") as scratch:
        work = Path(scratch)
        top = work / "hvcluster"
        compiler = _local_python(version, work)
        _add_python(top / "python", work, version, compiler)
        _add_libraries(top / "lib", work, version)
        _add_hvcluster(top / "lib", work)
        shutil.rmtree(top / "lib" / "bin", ignore_errors=True)  # scripts for this machine
        _compile(compiler, top / "lib", beside_source=False)
        _write_launcher(top / "hvc.exe")
        licence = metadata.distribution("distlib").read_text("licenses/LICENSE.txt")
        assert licence, "distlib's wheel contains its licence"
        (top / "python" / "licenses" / "launcher.txt").write_text(licence, encoding="utf-8")
        shutil.copyfile(SCRIPT, top / SCRIPT.name)
        shutil.copyfile(ROOT / "LICENSE", top / "LICENSE.txt")
        (top / "README.txt").write_text(_README, encoding="ascii", newline="\r\n")
        output.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(shutil.make_archive(str(work / "result"), "zip", work, top.name), output)


def _download_python(version: str, prefix: Path, *options: str) -> None:
    command = ["micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
    subprocess.run([*command, *options, "--prefix", prefix, f"python={version}"], check=True)


def _local_python(version: str, work: Path) -> Path:
    """Return an interpreter of this version that runs on this machine."""
    if version == OWN_VERSION:
        return Path(sys.executable)
    _download_python(version, work / "local")
    return work / "local" / "bin" / "python"


def _add_python(target: Path, work: Path, version: str, compiler: Path) -> None:
    prefix = work / "conda"
    stem = "python" + version.replace(".", "")
    _download_python(version, prefix, "--platform", "win-64")
    target.mkdir(parents=True)
    for pattern in _BINARIES:
        if not (files := list(prefix.glob(pattern))):
            raise click.ClickException(f"conda-forge's Python has no {pattern}; update _BINARIES in {__file__}")
        for file in files:
            shutil.copyfile(file, target / file.name)
    for record in (json.loads(file.read_bytes()) for file in prefix.glob("conda-meta/*.json")):
        if record["name"] in _BINARY_PACKAGES:
            licences = Path(record["extracted_package_dir"]) / "info" / "licenses"
            shutil.copytree(licences, target / "licenses" / record["name"])
    library = shutil.copytree(prefix / "Lib", work / "Lib", ignore=shutil.ignore_patterns(*_UNUSED_STANDARD_MODULES))
    _compile(compiler, library, beside_source=True)
    with zipfile.ZipFile(target / f"{stem}.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for file in sorted(library.rglob("*.pyc")):
            archive.write(file, file.relative_to(library))
    # With this file, Python ignores the registry, the environment variables and the current folder.
    (target / f"{stem}._pth").write_text(f"{stem}.zip\n.\n..\\lib\n", encoding="ascii")


def _add_libraries(target: Path, work: Path, version: str) -> None:
    lock = (ROOT / "tools" / "locks" / "requirements-console.lock").read_text(encoding="utf-8").replace("\\\n", " ")
    pins = work / "requirements.txt"
    pins.write_text("\n".join(re.findall(rf"^(?:{'|'.join(LIBRARIES)})==.*", lock, re.MULTILINE)), encoding="utf-8")
    wheels = ("--platform=win_amd64", f"--python-version={version}", "--only-binary=:all:")
    _install(target, *wheels, "--require-hashes", f"--requirement={pins}")


def _add_hvcluster(target: Path, work: Path) -> None:
    whole = work / "whole"
    _install(whole, "--no-build-isolation", str(ROOT))
    package, app = whole / "hvcluster", whole / "hvcluster" / "app"
    files = [*package.glob("*.py"), *whole.glob("*.dist-info/METADATA")]
    for path in (app / name for name in OWN):
        files += filter(Path.is_file, (path, *path.rglob("*"), *(above / "__init__.py" for above in path.parents)))
    for file in files:
        copy = target / file.relative_to(whole)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)


def _install(target: Path, *arguments: str) -> None:
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "install", "-qq", "--no-deps", "--no-compile"]
    subprocess.run([*pip, f"--target={target}", *arguments], check=True)


def _compile(python: Path, folder: Path, *, beside_source: bool) -> None:
    """Compile bytecode that stays valid when unpacking changes the files' times."""
    options = ["-q", "--invalidation-mode=checked-hash", "-s", str(folder)]
    if beside_source:
        options.append("-b")
    subprocess.run([python, "-m", "compileall", *options, folder], check=True)


def _write_launcher(file: Path) -> None:
    """Write the launcher that pip uses for a script: a program, the path of the interpreter, and a zip to run.

    A batch file would ask a question after Ctrl-C, and could not work in a folder on a file share.
    """
    program = (resources.files("distlib") / "t64.exe").read_bytes()
    with tempfile.TemporaryFile() as script:
        with zipfile.ZipFile(script, "w") as archive:
            archive.writestr("__main__.py", "from hvcluster.__main__ import main\n\nmain()\n")
        script.seek(0)
        file.write_bytes(program + b"#!<launcher_dir>\\python\\python.exe\n" + script.read())


@click.command()
@click.argument("file", required=False, type=click.Path(path_type=Path, dir_okay=False))
@click.option("--python", "version", default=OWN_VERSION, show_default=True, help="The Python version in the zip.")
def main(file: Path | None, version: str) -> None:
    """Build the zip for Windows as FILE, by default in dist/. Needs micromamba, conda-forge and a package index."""
    file = file or ROOT / "dist" / f"hvcluster-{metadata.version('hvcluster')}-windows-x64.zip"
    try:
        build(file, version)
    except subprocess.CalledProcessError as error:
        raise click.ClickException(f"{Path(error.cmd[0]).name} failed; see its output above") from None
    click.echo(f"wrote {file} ({file.stat().st_size / 1e6:.1f} MB)")


if __name__ == "__main__":
    main(prog_name="make windows-zip")
