"""Builds the Ansible inventory of a lab's WinRM endpoints. It says where the password is, but never contains it."""

import json
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

from model.errors import Exit, Failure
from orchestrator.driver import compose
from orchestrator.driver.state import LabDir
from runtime.process.ports import LOOPBACK

from .files import USER, Endpoints, WinrmFiles

if TYPE_CHECKING:
    from orchestrator.observe.documents.json_views import Json

GROUP: Final = "hyperv"


def of_lab(lab: LabDir, connection: str) -> Json:
    """Return the inventory of a local lab, for the connection "psrp" or "winrm". Raises Failure if WinRM is off."""
    files = WinrmFiles.of(lab)
    endpoints = files.endpoints()
    if lab.hosts is not None:
        raise Failure(Exit.REFUSED, "the nodes of a guest cluster have no WinRM endpoints", "choose the host lab")
    if endpoints is None or not endpoints.are_served:
        remedy = "stop the lab with `hvc down`, and start it again with the option --winrm"
        raise Failure(Exit.NOT_FOUND, f"WinRM is not running in lab {lab.name!r}", remedy)
    return _inventory(endpoints, connection, _lookup("file", str(files.password_file)), files.ca_file)


async def of_project(project: str, connection: str) -> Json:
    """Return the inventory of a compose project. Raises Failure if its WinRM service is not running."""
    files, command = WinrmFiles(Path(compose.WINRM_FOLDER)), compose.command_for(project)
    ports = []
    for port, node in enumerate(compose.Compose(project).definition.nodes, compose.FIRST_WINRM_PORT):
        try:
            address = await compose.docker(*command, "port", compose.WINRM_SERVICE, str(port))
            ports.append((node.name, int(address.rpartition(":")[2])))
        except Failure, ValueError:
            remedy = f"run `docker compose --profile winrm up -d`; its service `winrm` must publish port {port}"
            raise Failure(Exit.NOT_FOUND, f"{node.name} has no WinRM endpoint", remedy) from None
    read = shlex.join(("docker", *command, "exec", "-T", compose.WINRM_SERVICE, "cat", str(files.password_file)))
    return _inventory(Endpoints(tuple(ports), https=False), connection, _lookup("pipe", read), files.ca_file)


def _lookup(plugin: str, term: str) -> str:
    """Return the template that makes Ansible call a lookup plugin when it needs the value."""
    return f"{{{{ lookup('ansible.builtin.{plugin}', {json.dumps(term, ensure_ascii=False)}) }}}}"


def _inventory(endpoints: Endpoints, connection: str, password: str, ca_file: Path) -> Json:
    """Return the inventory. `password` is a `_lookup`. The settings of both connections are present."""
    scheme = "https" if endpoints.https else "http"
    variables: dict[str, Json] = {
        "ansible_connection": connection,
        "ansible_host": LOOPBACK,
        "ansible_user": USER,
        "ansible_password": password,
        "ansible_psrp_auth": "ntlm",
        "ansible_psrp_protocol": scheme,
        "ansible_psrp_ignore_proxy": True,
        "ansible_winrm_transport": "ntlm",
        "ansible_winrm_scheme": scheme,
        "ansible_winrm_proxy": None,
    }
    if endpoints.https:
        variables |= {"ansible_psrp_ca_cert": str(ca_file), "ansible_winrm_ca_trust_path": str(ca_file)}
    hosts: dict[str, Json] = {node: {"ansible_port": port} for node, port in endpoints.ports}
    return {GROUP: {"hosts": hosts, "vars": variables}}
