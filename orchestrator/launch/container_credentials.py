"""Issues the credentials of a lab that runs in containers: a compose project or a swarm stack."""

from pathlib import Path
from typing import Final

from orchestrator.driver import compose, compose_credentials, owner
from orchestrator.driver.project_record import ProjectRecord, switch_of
from runtime.broker import launch
from runtime.process import durable_files
from runtime.security import authority

BROKER_CONFIG: Final = "mosquitto.conf"


def are_secure(root: Path) -> bool:
    """Return True if the credentials below `root` were issued for a secure lab. Raises Failure."""
    with owner.reporting():
        roster = authority.Authority(root).roster()
    return roster is not None and roster.secure


def issue(root: Path, record: ProjectRecord, *, secure: bool) -> None:
    """Write a folder of credentials for each service below `root`, with the brokers' configuration. Raises Failure."""
    issuer, buses = authority.Authority(root), [authority.bus(name) for name in record.cluster.buses]
    # While a node is down, `orchestrator` probes every port twice a second, which would flood the brokers' logs.
    config = launch.mosquitto_config(
        compose.BUS_PORT, "0.0.0.0", Path(compose_credentials.ROOT), secure=secure, log_connections=False
    )
    principals = [*buses, authority.ARRAY, authority.WITNESS, *authority.principals_of(record.cluster)]
    for nested in record.nested:
        principals += authority.principals_of(nested, switch_of(nested.name))
    with owner.reporting():
        issuer.issue(principals, secure=secure)
        for bus in buses:
            durable_files.write_text(issuer.folder(bus.name) / BROKER_CONFIG, config)
