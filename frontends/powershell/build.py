"""Finds PowerShell, and builds the modules for it into a cache."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

SOURCES: Final = Path(__file__).resolve().parents[2] / "clients" / "powershell"
MAX_BUILDS: Final = 20
"""The cache keeps this many builds, and drops those that were used longest ago."""
QUIET: Final = {"POWERSHELL_TELEMETRY_OPTOUT": "1", "POWERSHELL_UPDATECHECK": "Off"}
COMMAND_INDEX: Final = "ModuleAnalysisCache"
"""The file in a build that sessions name in PSModuleAnalysisCachePath."""
_TIMEOUT_S: Final = 300
_STAND_INS: Final = ("shutdown.exe", "reboot", "poweroff", "halt")


def find_powershell() -> Path:
    """Return the program that HVC_PWSH names, or `pwsh` on the PATH. Raises Failure if there is none."""
    name = os.environ.get("HVC_PWSH") or "pwsh"
    if found := shutil.which(name):
        return Path(found).absolute()
    remedy = (
        "install it with `conda install -c conda-forge powershell` (or see https://aka.ms/powershell), or set HVC_PWSH"
    )
    raise Failure(Exit.NOT_FOUND, f"PowerShell 7 is not installed: there is no program {name!r}", remedy)


def built() -> Path:
    """Return the folder with `Modules/` and `bin/`, building it if needed. Raises Failure.

    `bin/powershell` is a link to PowerShell's executable. Any number of processes may call this at the same time.
    """
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "hvcluster" / "powershell"
    cache.mkdir(parents=True, exist_ok=True)
    home = _home(find_powershell(), cache)
    target = cache / f"build-{_digest(home)}"
    if not target.is_dir():
        with (cache / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not target.is_dir():
                with tempfile.TemporaryDirectory(dir=cache, prefix="build-partial-") as scratch:
                    _build(home, Path(scratch) / "build")
                    (Path(scratch) / "build").rename(target)
                _index(home, target)
                for old in sorted(cache.glob("build-*"), key=lambda folder: folder.stat().st_mtime)[:-MAX_BUILDS]:
                    shutil.rmtree(old, ignore_errors=True)
    os.utime(target)
    return target


def _home(program: Path, cache: Path) -> Path:
    """Return $PSHOME. `program` may be a wrapper script, so PowerShell is asked once and its reply is cached."""
    status = program.stat()
    note = cache / f"home-{hashlib.sha256(f'{program} {status.st_ino} {status.st_ctime_ns}'.encode()).hexdigest()[:16]}"
    if not (note / "pwsh").exists():
        home = _run(program, "-Command", "$PSHOME").strip()
        link = note.with_suffix(f".{os.urandom(4).hex()}")
        link.symlink_to(home)
        link.replace(note)
    return note.readlink()


def _digest(home: Path) -> str:
    """Hash the sources, the generator, and the list of PowerShell's assemblies with their versions."""
    digest = hashlib.sha256(bytes(home) + (home / "pwsh.deps.json").read_bytes())
    for file in sorted([*SOURCES.rglob("*"), *Path(__file__).parent.glob("*.py")]):
        if file.is_file():
            digest.update(f"{file.parent.name}/{file.name}".encode() + file.read_bytes())
    return digest.hexdigest()[:16]


def _build(home: Path, target: Path) -> None:
    from . import generate, table

    modules = table.read_modules(SOURCES)
    for module in modules:
        folder = shutil.copytree(module.folder, target / "Modules" / module.name, copy_function=shutil.copyfile)
        folder.chmod(0o755)
        for name, text in generate.files(module).items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text)
    names = ",".join(module.name for module in modules)
    _run(home / "pwsh", "-File", str(SOURCES / "build.ps1"), str(target / "Modules"), names)
    programs = target / "bin"
    programs.mkdir()
    for script in (SOURCES / "bin").iterdir():
        shutil.copyfile(script, programs / script.name).chmod(0o755)
    for name in _STAND_INS:
        (programs / name).symlink_to("shutdown")
    for name in ("hostname.exe", "whoami", "whoami.exe"):
        (programs / name).symlink_to("hostname")
    for name in ("powershell", "powershell.exe", "pwsh.exe"):
        (programs / name).symlink_to(home / "pwsh")


def _index(home: Path, build: Path) -> None:
    """Write PowerShell's index of the commands in each module. It has absolute paths, so `build` must not move."""
    _run(home / "pwsh", "-File", str(SOURCES / "index.ps1"), str(build / "Modules"), str(build / COMMAND_INDEX))


def _run(program: Path, *arguments: str) -> str:
    """Run PowerShell outside any session, and return its output. Raises Failure."""
    environment = {name: value for name, value in os.environ.items() if name != "DOTNET_STARTUP_HOOKS"}
    command = [str(program), "-NoProfile", "-NonInteractive", *arguments]
    try:
        done = subprocess.run(
            command,
            env=environment | QUIET | {"TERM": "dumb"},
            input="",
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise Failure(Exit.TIMEOUT, f"{program} did not finish within {_TIMEOUT_S} s") from None
    if done.returncode:
        text = f"cannot build the PowerShell modules:\n{done.stdout}{done.stderr}".strip()
        raise Failure(Exit.FAILED, text, "use PowerShell 7.6, or set HVC_PWSH to it")
    return done.stdout
