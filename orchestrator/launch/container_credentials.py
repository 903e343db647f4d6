"""Issues the credentials of a lab that runs in containers: a compose project or a swarm stack."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.lab.lab import BUS_NAMES
from orchestrator.driver import compose, compose_credentials, owner
from runtime.broker import launch
from runtime.process import durable_files
from runtime.security import authority

BROKER_CONFIG: Final = "mosquitto.conf"
BROKER_COMMAND: Final = (
    '(while sleep 2; do now=$$(cat /credentials/* | cksum); [ "$${old:=$$now}" = "$$now" ] || kill -HUP 1; '
    f"old=$$now; done) & exec mosquitto -c /credentials/{BROKER_CONFIG}"
)
"""Runs Mosquitto, and makes it reload its credentials when they change. A compose file writes `$` as `$$`."""


def are_secure(root: Path) -> bool:
    """Return True if the credentials below `root` were issued for a secure lab. Raises Failure."""
    with owner.reporting():
        roster = authority.Authority(root).roster()
    return roster is not None and roster.secure


def issue(root: Path, definition: ClusterDefinition, *, secure: bool) -> None:
    """Write a folder of credentials for each service below `root`, with the brokers' configuration. Raises Failure."""
    issuer, buses = authority.Authority(root), [authority.bus(name) for name in BUS_NAMES]
    config = launch.mosquitto_config(compose.BUS_PORT, "0.0.0.0", Path(compose_credentials.ROOT), secure=secure)
    with owner.reporting():
        issuer.issue([*buses, authority.ARRAY, authority.WITNESS, *authority.principals_of(definition)], secure=secure)
        for bus in buses:
            durable_files.write_text(issuer.folder(bus.name) / BROKER_CONFIG, config)
