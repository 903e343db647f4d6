"""`hvc security`: show and renew a lab's credentials."""

import json
from pathlib import Path

import click

from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.options import LabSelector, lab_options, operate, trust_option
from model.errors import Exit, Failure

from .lab_files import read_trusted_lab

_MODES = {
    "none": "An older version started this lab, so it accepts any caller. Run `hvc down` and `hvc up` to protect it.",
    "token": "Callers need the lab's token. Connections are not encrypted; `hvc up --secure` adds mutual TLS.",
    "tls": "Callers need a certificate of the lab's CA (mutual TLS).",
}


@click.group(cls=SuggestingGroup)
def security() -> None:
    """Show or renew a lab's credentials."""


@security.command()
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@lab_options
def show(as_json: bool, selector: LabSelector) -> None:
    """Show how a lab is protected and who has access. No secret is printed."""
    credentials = selector.driver().credentials
    tls = None if credentials is None else credentials.tls
    mode = "none" if credentials is None else "token" if tls is None else "tls"
    facts = {
        "credentials": credentials and not selector.uses_compose and str(credentials.folder),
        "expires": tls and tls.not_after.isoformat(),
        "access": tls and credentials and [member.name for member in credentials.identity.members],
    }
    known = {name: value for name, value in facts.items() if value}
    if as_json:
        click.echo(json.dumps({"mode": mode, **known}))
        return
    click.echo(_MODES[mode])
    for name, value in known.items():
        click.echo(f"{name.capitalize():13}{', '.join(value) if isinstance(value, list) else value}")


@security.command()
@lab_options
def renew(selector: LabSelector) -> None:
    """Replace every certificate of a secure lab, without a failover.

    A certificate is valid for 90 days. A running lab renews it by itself 30 days before it expires.
    """
    from orchestrator.driver import stored
    from orchestrator.operate import access

    if selector.is_local:  # repair the files that a driver would need
        stored.require_own_processes(selector.directory())
        access.apply(selector.directory().authority.root, access.AccessChange.RENEW_DUE)
    operate(selector, access.renew)


@security.command()
@click.argument("lab", type=click.Path(path_type=Path))
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False))
@click.option("--renew", "renew_all", is_flag=True, help="Also replace the certificates that are not yet due.")
@click.option("--revoke", multiple=True, metavar="NODE", help="Withdraw this node's access.")
@click.option("--restore", multiple=True, metavar="NODE", help="Give a revoked node access again.")
@trust_option
def issue(
    lab: Path, folder: Path, renew_all: bool, revoke: tuple[str, ...], restore: tuple[str, ...], trust: bool
) -> None:
    """Write the credentials of a swarm stack to FOLDER.

    FOLDER also holds the key of the lab's CA, so keep it private. The CA and valid certificates in it are kept.

    \b
    hvc security issue compose/lab.toml compose/credentials
    """
    from orchestrator.driver.project_record import record_of
    from orchestrator.launch import container_credentials
    from orchestrator.operate.access import AccessChange, apply

    record = record_of(read_trusted_lab(lab, consent=trust))
    cluster = record.cluster
    names = [node.name.lower() for node in cluster.nodes]
    for name in (*revoke, *restore):
        if name.lower() not in names:
            raise Failure(Exit.NOT_FOUND, f"there is no node {name!r}", f"choose from: {', '.join(names)}")
    container_credentials.issue(folder, record, secure=True)
    for what, nodes in ((AccessChange.REVOKE, revoke), (AccessChange.RESTORE, restore)):
        for name in nodes:
            apply(folder, what, name)
    if renew_all:
        apply(folder, AccessChange.RENEW)
    click.echo(f"{folder}: credentials of {cluster.name}")
