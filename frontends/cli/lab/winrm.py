"""Starts the WinRM service for `hvc up --winrm`, and prints its endpoints with `hvc get inventory`."""

import asyncio
import json

import click

from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import LabSelector, lab_options
from orchestrator.driver.state import LabDir


def prepare_winrm() -> None:
    """Build the PowerShell modules if needed. Raises Failure, with the install command, if anything is missing."""
    require_extra("winrm")
    from frontends.powershell.build import built

    built()


async def start_winrm(directory: LabDir, *, https: bool, tied: bool) -> str:
    """Start the WinRM service of a running lab, and return the lines that describe it. Raises Failure.

    The service stops with the lab. If `tied` is set, it also stops when this process exits for any reason.
    """
    from frontends.winrm.files import USER, WinrmFiles
    from orchestrator.driver import front_ends
    from runtime.process import parent, ports

    files = WinrmFiles.of(directory)
    options = [*(["--https"] if https else []), *(parent.arguments() if tied else [])]
    front_ends.register(directory, "winrm", await front_ends.start(directory, "winrm", *options))
    endpoints = files.endpoints()
    assert endpoints is not None, "the service writes its record before it is ready"
    scheme = "https" if https else "http"
    return "\n".join(
        [
            f"WinRM is on. It is a shell on this machine for {USER}, whose password is in {files.password_file}",
            *(f"  {node} at {scheme}://{ports.LOOPBACK}:{port}/wsman" for node, port in endpoints.ports[:8]),
            "For Ansible: hvc get inventory > inventory.yaml",
        ]
    )


@click.command()
@click.option(
    "--connection",
    type=click.Choice(("psrp", "winrm")),
    default="psrp",
    show_default=True,
    help="Ansible's connection plugin.",
)
@click.option(
    "-o", "--output", "form", type=click.Choice(("yaml", "json")), default="yaml", show_default=True, help="Format."
)
@click.option("--json", "as_json", is_flag=True, help="The same as -o json.")
@lab_options
def inventory(connection: str, form: str, as_json: bool, selector: LabSelector) -> None:
    """Print an Ansible inventory of the nodes' WinRM endpoints.

    The lab must have been started with `hvc up --winrm`. The nodes are in the group `hyperv`. The inventory does not
    contain the password: Ansible reads it from a file that only you can read.

    \b
    hvc get inventory > inventory.yaml
    ansible-playbook -i inventory.yaml patch.yaml
    """
    from frontends.winrm import inventory as inventories

    if selector.uses_compose:
        document = asyncio.run(inventories.of_project(selector.project_name(), connection))
    else:
        document = inventories.of_lab(selector.directory(), connection)
    from model.formats.yaml_writer import to_yaml

    click.echo(json.dumps(document, indent=2) if as_json or form == "json" else to_yaml(document))
