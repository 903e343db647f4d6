"""The application that an image starts, and where its files come from."""

import contextlib
import json
import re
import shlex
import shutil
import signal
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.values import replace

from .programs import run

DEFAULT_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
INIT: Final = "/sbin/init"
_PLATFORM: Final = ("--platform", "linux/amd64")


@dataclass(frozen=True, slots=True)
class Application:
    """A command with the settings of a container. `environment` holds NAME=VALUE, and `user` is USER[:GROUP].

    If `is_system` is set, the command is the init of a full system, and becomes process 1.
    """

    command: tuple[str, ...] = ()
    environment: tuple[str, ...] = ()
    user: str = ""
    folder: str = ""
    stop_signal: str = ""
    is_system: bool = False

    def script(self) -> str:
        """Return the shell code that gives these settings to the scripts in `initrd/`."""
        user, _, group = self.user.partition(":")
        settings = {
            "APP_USER": user or "0",
            "APP_GROUP": group,
            "APP_FOLDER": self.folder or "/",
            "APP_ENVIRONMENT": shlex.join((f"PATH={DEFAULT_PATH}", *self.environment)),
            "APP_STOP_SIGNAL": str(signal_number(self.stop_signal or "TERM")),
        }
        assignments = [f"{name}={shlex.quote(value)}" for name, value in settings.items()]
        return "\n".join([*assignments, f"set -- {shlex.join(self.command)}\n"])


def signal_number(name: str) -> int:
    """Return the number of a Dockerfile's STOPSIGNAL, such as 3, quit or SIGRTMIN+3. Raises Failure (USAGE)."""
    if name.isdecimal():
        return int(name)
    found = re.fullmatch(r"(?:SIG)?(\w+)([+-]\d+)?", name.upper())
    if found is None or f"SIG{found[1]}" not in signal.Signals.__members__:
        raise Failure(Exit.USAGE, f"the stop signal {name} is unknown", "correct STOPSIGNAL in the Dockerfile")
    return signal.Signals[f"SIG{found[1]}"] + int(found[2] or 0)


def resolve(source: str, given: Application, work: Path, progress: Callable[[str], None]) -> tuple[Path, Application]:
    """Return the root file system of `source`, as a folder or a tar file, and its application. Raises Failure.

    `source` is a Dockerfile or its folder, another folder, a tar file, or the name of a container image. `given`
    overrides a container's settings as the arguments of `docker run` do. `work` is a folder for temporary files.
    """
    if given.is_system and not given.command:
        given = replace(given, command=(INIT,))
    path = Path(source)
    dockerfile = path / "Dockerfile" if path.is_dir() else path
    if dockerfile.is_file() and is_dockerfile(dockerfile):
        progress(f"building {dockerfile}")
        built = work / "image-id"
        options = (*_PLATFORM, "--iidfile", built, "--file", dockerfile)
        run(f"build {dockerfile}", _engine(source), "build", *options, dockerfile.absolute().parent)
        return _export(built.read_text(encoding="ascii").strip(), given, work)
    if path.exists():
        if not given.command:
            text = f"{source} is a root file system, which does not say what to run"
            raise Failure(Exit.USAGE, text, "add the command at the end, such as `-- /usr/bin/server --port 80`")
        return path, given
    if source.startswith((".", "/", "-")) or ".tar" in path.suffixes:
        raise Failure(Exit.NOT_FOUND, f"{source} does not exist")
    progress(f"exporting {source}")
    return _export(source, given, work)


def is_dockerfile(file: Path) -> bool:
    """Return True if a file is named as a Dockerfile is."""
    return "Dockerfile" in file.name or file.name == "Containerfile"


def _engine(source: str) -> str:
    engine = next(filter(shutil.which, ("docker", "podman")), None)
    if engine is None:
        remedy = "install one of them, or give a root file system as a folder or tar file"
        raise Failure(Exit.REFUSED, f"building from {source} needs Docker or Podman", remedy)
    return engine


def _export(image: str, given: Application, work: Path) -> tuple[Path, Application]:
    """Export a container of `image` that never runs. The engine combines the image's settings with those `given`."""
    engine, tar = _engine(image), work / "root.tar"
    options = [
        *(f"--env={variable}" for variable in given.environment),
        *([f"--user={given.user}"] if given.user else []),
        *(["--entrypoint="] if given.is_system else []),
    ]
    created = run(f"use the container image {image}", engine, "create", *_PLATFORM, *options, image, *given.command)
    container = created.decode().split()[-1]
    try:
        (found,) = json.loads(run("read the container's settings", engine, "container", "inspect", container))
        run("export the container", engine, "export", "--output", tar, container)
    finally:
        with contextlib.suppress(Failure):  # an earlier error says more
            run("remove the container", engine, "rm", "--volumes", container)
    config = found["Config"]
    return tar, Application(
        command=(found["Path"], *(found["Args"] or ())),
        environment=tuple(variable for variable in config["Env"] or () if "=" in variable),
        user=config["User"],
        folder=config["WorkingDir"],
        stop_signal=str(config.get("StopSignal") or ""),
        is_system=given.is_system,
    )
