"""What follows from the state of a lab alone: what to do until it is as it was, and how it is told."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from .calls import Cluster, Fact

Wanted = tuple[str, dict[str, Any]]
"""A call by its name, and what it takes."""
TOLD: Final = 80
"""Facts in a story, the newest."""


def to_repair(now: Cluster) -> Iterator[Wanted]:
    """What brings processes and wires back."""
    for process in now["processes"]:
        if process["state"] != "running":
            yield "thaw" if process["state"] == "frozen" else "start", {"name": process["name"]}
    for node in now["nodes"]:
        yield "heal", {"name": node["name"]}


def to_undo(now: Cluster) -> Iterator[Wanted]:
    """What takes back the requests of operators, once the cluster has quorum."""
    for node in now["nodes"]:
        if node["outside"]:
            yield "add_node", {"name": node["name"]}
        elif node["status"] == "QUARANTINED":
            yield "clear_quarantine", {"name": node["name"]}
        elif node["state"] == "PAUSED":
            yield "resume", {"name": node["name"]}
    for group in now["groups"]:
        if not group["desired_online"]:
            yield "online", {"name": group["name"], "wait_s": 0}


def leads(now: Cluster) -> bool:
    """Whether the cluster takes requests."""
    return now["quorum"] is not None and now["quorum"]["held"] and now["leader"] is not None


def settings(now: Cluster) -> Any:
    """What tests must leave as they found it, and nothing that a failover changes."""
    quorum = now["quorum"]
    return (
        now["cluster_id"],
        now["properties"],
        sorted((node["name"], node["weight"], node["outside"]) for node in now["nodes"]),
        sorted((group["name"], [resource["name"] for resource in group["resources"]]) for group in now["groups"]),
        quorum and (quorum["mode"], quorum["forced"]),
    )


def story(now: Cluster, facts: Sequence[Fact], since_us: int) -> str:
    """How a lab is, and what its nodes have recorded; times are seconds after `since_us`."""
    lines = [f"{now['cluster']} is healthy" if now["healthy"] else f"{now['cluster']}: {'; '.join(now['missing'])}"]
    lines += [
        f"  {group['name']}: {group['state']} on {group['owner'] or 'no node'}; {group['reason']}"
        for group in now["groups"]
    ]
    lines += [
        f"  {process['name']} is {process['state']}" for process in now["processes"] if process["state"] != "running"
    ]
    if len(facts) > TOLD:
        lines.append(f"  ... {len(facts) - TOLD} facts before these")
    for fact in facts[-TOLD:]:
        about = " ".join(f"{name}={value}" for name, value in fact["about"].items())
        lines.append(
            f"{(fact['wall_us'] - since_us) / 1e6:9.3f} {fact['node']:10} {fact['kind']}: {fact['reason']} ({about})"
        )
    return "\n".join(lines)
