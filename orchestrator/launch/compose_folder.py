"""Find the files in a folder that `docker compose up` would read for a lab, and say which of them need trust.

Docker runs what they describe as root. They are not inspected: a compose file counts as harmless only if it is, byte
for byte, what hvcluster writes for the lab.
"""

import re
from pathlib import Path

import yaml

from model.errors import Failure
from model.lab.lab import Lab
from orchestrator import trust
from orchestrator.driver.compose import WITNESS_VARIABLE
from orchestrator.trust import HostAccess, TrustRequest

from . import container_image, container_ports
from .compose_file import FORMAT_PART, MAX_OFFSET, ComposeOptions, parts_of, render


def override_of(file: Path) -> Path:
    """Return the path for the user's changes to a compose file."""
    return file.with_suffix(".override.yaml")


def choose(folder: Path, lab: Lab, lab_file: Path, project: str) -> tuple[Path, str | None]:
    """Return the compose file that names `lab_file` and its project, or else the path for a new file and None."""
    preferred = folder / "compose.yaml"
    other = folder / f"compose.{project or lab.name.lower()}.yaml"
    for file in (preferred, other):
        origin = _origin_of(file)
        if origin is not None and origin[1] == lab_file.resolve() and project in ("", origin[0]):
            return file, origin[0]
    # Compose prefers compose.yaml, which would hide a project of the user's that has one of the other default names.
    defaults = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
    is_taken = any((folder / name).exists() for name in defaults)
    return other if is_taken else preferred, None


def trust_requests(file: Path, lab: Lab, lab_file: Path, *, is_replaced: bool = False) -> list[TrustRequest]:
    """Return the requests of a compose file, which need not exist yet, of its override and of `.env`.

    A file that `is_replaced` before Docker reads it asks for nothing.
    """
    requests = []
    if file.exists() and not is_replaced and not _is_generated(file, lab, lab_file):
        requests.append(services_request(file))
    if override_of(file).exists():
        requests.append(services_request(override_of(file)))
    variables = file.with_name(".env")
    if variables.exists() and not variables.is_dir():  # a folder of that name is a virtual environment
        access = HostAccess("Docker", "lets images and mounts be chosen by the variables in", variables.name)
        requests.append(trust.request_of(variables, [access]))
    return requests


def services_request(file: Path) -> TrustRequest:
    """Return the request of a compose file with unknown contents."""
    return trust.request_of(file, [HostAccess("Docker", "runs, with the rights of root, the services in", file.name)])


def lab_file_of(file: Path) -> Path | None:
    """Return the lab file that a compose file names, if any."""
    origin = _origin_of(file)
    return None if origin is None else origin[1]


def _origin_of(file: Path) -> tuple[str, Path] | None:
    """Return the project and the lab file that a compose file names, or None for any other or no file."""
    try:
        document = yaml.safe_load(file.read_bytes()) if file.is_file() else None
        match document:
            case {"name": str(project), "x-lab-file": str(lab_file)}:
                return project, (file.parent / lab_file.replace("$$", "$")).resolve()
            case _:
                return None
    except OSError, ValueError, RuntimeError, yaml.YAMLError:
        return None


def options_in(file: Path, lab_file: Path) -> ComposeOptions | None:
    """Return the options that a compose file says it was written with, or None if it does not say."""
    if file.is_symlink() or not file.is_file():  # the relative paths in a link's target would name other files
        return None
    command = file.read_bytes().partition(b"\n")[0].decode(errors="replace")
    given = re.search(r"(?: --project ([a-z0-9_-]+))?( --monitoring)? --port-offset=([0-9]{1,5}) --force`\.$", command)
    if given is None or int(given[3]) > MAX_OFFSET:
        return None
    project, monitoring, offset = given.groups("")
    return ComposeOptions(
        lab_file=lab_file,
        output=file,
        project=project,
        monitoring=bool(monitoring),
        port_offset=int(offset),
        ports=container_ports.parse_ports(_variable(file, "HVC_PORTS")),
        qemu=container_image.default_tag(qemu=True).encode() in file.read_bytes(),
        witness=f"{WITNESS_VARIABLE}:-0".encode() not in file.read_bytes(),  # earlier versions always had the server
    )


def _variable(file: Path, name: str) -> str:
    """Return a variable of a compose file's service `definition`, or ""."""
    try:
        return str(yaml.safe_load(file.read_bytes())["services"]["definition"]["environment"][name]).replace("$$", "$")
    except OSError, ValueError, RuntimeError, LookupError, TypeError, yaml.YAMLError:
        return ""


def has_parts(file: Path, lab: Lab, lab_file: Path) -> bool:
    """Return True if a compose file has exactly the services, fixed ports and mounts that the lab needs."""
    return _variable(file, "HVC_PARTS").split(",") == parts_of(lab, lab_file, swarm=False)


def trusted_lab_in(file: Path) -> str:
    """Return the `trusted_lab` that a compose file was written with."""
    return _variable(file, "HVC_TRUSTED_LAB").removeprefix("${HVC_TRUSTED_LAB:-").removesuffix("}")


def outdated_command(file: Path) -> str:
    """Return the command that wrote a compose file which this version's services refuse, or "" for any other file."""
    parts = _variable(file, "HVC_PARTS")
    return _variable(file, "HVC_REGENERATE") if parts and FORMAT_PART not in parts.split(",") else ""


def _is_generated(file: Path, lab: Lab, lab_file: Path) -> bool:
    """Return True if the options in the file give the same file again."""
    options = options_in(file, lab_file)
    try:
        return options is not None and render(lab, options).encode() == file.read_bytes()
    except Failure:  # the lab cannot run in containers
        return False
