"""The rows of the console's tables. The details drawer shows the same values.

A row maps each column heading to a text. It also has the item's `kind` and `name`, and a unique `key`. A column that
does not sort by its text has a second entry, whose key ends in ORDER.
"""

from collections import Counter
from typing import Final, TypeAlias

from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene, SceneNode, network_use
from frontends.console.state.clock import ZONE, time_of_day
from frontends.console.state.items import (
    STOPPED,
    compose_services,
    group_state,
    last_moves,
    link_titles,
    node_state,
    shown_name,
    title,
    tone_of,
    whole_scene,
)
from model.cluster.policy import Priority
from model.formats.counts import count
from model.formats.wording import describe_size, format_gib, format_size
from orchestrator.driver.driver import describe_address
from orchestrator.observe.documents.columns import state_name
from orchestrator.observe.documents.json_models import Status
from orchestrator.observe.documents.json_views import resource_state
from orchestrator.observe.tables import inventory

Row: TypeAlias = dict[str, str | int]
ORDER: Final = " order"


def row(kind: str, name: str, state: str, values: Row) -> Row:
    """Return a row. `state` is the value by which the table is filtered."""
    return {"key": f"{kind} {name}", "kind": kind, "name": name, "State": state, "tone": tone_of(state), **values}


def group_rows(lab: LiveLab) -> list[Row]:
    """Return a row for each VM and role, including the roles of guest clusters."""
    scene = whole_scene(lab)
    types: dict[str, str] = {}
    for nested in lab.nested.values():
        types |= dict.fromkeys(nested.scene["nodes"], f"VM, node of {nested.definition.name}")
        types |= {shown_name(lab, nested, role): f"Role of {nested.definition.name}" for role in nested.scene["groups"]}
    addresses: dict[str, str] = {}
    priorities: dict[str, Priority] = {}
    moves = last_moves(lab)
    for level in (lab, *lab.nested.values()):
        for view in () if level.snapshot is None else level.snapshot.groups:
            if view.clustered:
                priorities[shown_name(lab, level, view.name)] = view.policy.priority
        if level.status is not None:
            addresses |= {shown_name(lab, level, name): address for name, address in _addresses(level.status).items()}
    found = []
    for name, group in scene["groups"].items():
        disk = ", ".join(_disk_name(scene, lun) for lun in group["luns"])
        if lab.snapshot is not None and (move := lab.snapshot.storage_move(name)) is not None and move.state.active:
            disk += f" → {_disk_name(scene, move.lun)} ({move.percent} %)"
        moved = moves.get(name)
        values: Row = {
            "Name": name,
            "Owner": group["owner"] + (f" → {group['to']}" if group["to"] else ""),
            "Last move": f"from {moved.source} at {time_of_day(moved.at_us)} {ZONE}" if moved else "",
            "Last move" + ORDER: moved.at_us if moved else 0,
            "Priority": priority_title(priorities[name]) if name in priorities else "",
            "Priority" + ORDER: int(priorities.get(name, 0)),
            "Type": types.get(name, "VM" if group["kind"] == "VM" else "Role")
            + (group["note"] and f" ({group['note']})"),
            "Memory": format_size(group["memory_mb"] << 20) if group["memory_mb"] else "",
            "Memory" + ORDER: group["memory_mb"],
            "Disk": disk,
            "Address": addresses.get(name, ""),
        }
        found.append(row("group", name, group_state(group, scene), values))
    return found


def priority_title(priority: Priority) -> str:
    return priority.name.replace("_", " ").capitalize()


def policy_values(lab: LiveLab, name: str) -> Row:
    """Return a group's owners and failback for its details. They are unknown while no node replies."""
    group = None if lab.snapshot is None else lab.snapshot.group(name)
    if group is None or not group.clustered:
        return {}
    policy = group.policy
    failback = "Immediately" if policy.auto_failback else "Prevented"
    if policy.auto_failback and policy.has_failback_window:
        failback = f"From {policy.failback_window_start}:00 to {policy.failback_window_end}:00"
    return {
        "Preferred owners": ", ".join(map(lab.definition.node_name, group.preferred)) or "None",
        "Possible owners": ", ".join(map(lab.definition.node_name, group.possible)) or "All nodes",
        "Failback": failback,
    }


def resource_lines(lab: LiveLab, name: str) -> list[str]:
    """Return a line for each resource of a group, with the state that `hvc get resource` shows."""
    snapshot = lab.snapshot
    if snapshot is None or (group := snapshot.group(name)) is None:
        return []
    lines = []
    for resource in group.resources:
        state = resource_state(snapshot, group, resource).replace("_", " ").lower()
        kind = "" if resource.name.startswith(resource.type) else f" ({resource.type})"
        lines.append(f"{resource.name}{kind}: {state}")
    return lines


def _addresses(status: Status) -> dict[str, str]:
    """Return where clients reach each group, including the floating addresses that its guest holds."""
    parts = {group["name"]: [describe_address(group["address"], group["ports"])] for group in status["groups"]}
    for floating in status["floating_addresses"]:
        if floating["holder"] in parts:
            published = describe_address(None, floating["ports"]) or floating["address"]
            parts[floating["holder"]].append(f"floating address {floating['name']} at {published}")
    return {name: "; ".join(filter(None, texts)) for name, texts in parts.items()}


def _disk_name(scene: Scene, number: int) -> str:
    lun = scene["luns"].get(str(number))
    return lun["use"] if lun is not None and lun["kind"] == "volume" else f"LUN {number}"


def node_rows(lab: LiveLab) -> list[Row]:
    """Return a row for each host, then for each node of a guest cluster. Only a lab with guests names the clusters."""
    levels = (lab, *lab.nested.values())
    return [row for level in levels for row in _node_rows(level, level.definition.name if lab.nested else "")]


def _node_rows(lab: LiveLab, cluster: str) -> list[Row]:
    scene = lab.scene
    services = compose_services(lab)
    owned, used = Counter[str](), Counter[str]()
    for group in scene["groups"].values():
        owned[group["owner"]] += 1
        used[group["owner"]] += 0 if group["state"] in ("Offline", "Failed") else group["memory_mb"]
    found = []
    for name, node in scene["nodes"].items():
        limit = f" of {format_gib(node['memory_mb'])}" if node["memory_mb"] else ""
        values: Row = {
            "Name": name,
            "Cluster": cluster,
            "Location": ", ".join(filter(None, (node["site"], node["rack"] and f"rack {node['rack']}"))),
            "Vote": f"{node['vote']}, leader" if name == scene["cluster"]["leader"] else str(node["vote"]),
            "Roles": owned[name],
            "Memory": f"{format_gib(used[name])}{limit} GiB in use",
            "Memory" + ORDER: used[name],
            "Process": node["process"],
            "Compose service": services.get(name, ""),
            "Links down": "all" if node["process"] in STOPPED else link_titles(node["cut"]),
        }
        found.append(row("node", name, node_state(node), values))
    return found


def lun_rows(lab: LiveLab) -> list[Row]:
    """Return a row for each LUN. Reservations are unknown while the array does not reply."""
    scene = whole_scene(lab)
    reported = {str(lun["lun"]): lun for lun in (lab.status or {"luns": None})["luns"] or ()}
    types = {"volume": "Shared volume", "witness": "Disk witness", "disk": "Disk"}
    scenes = [level.scene for level in (lab, *lab.nested.values())]
    stopped = {name for scene in scenes for name, node in scene["nodes"].items() if node["process"] in STOPPED}
    nested_witnesses = {str(scene["cluster"]["witness_lun"]) for scene in scenes[1:]}
    found = []
    for number, lun in scene["luns"].items():
        known = reported.get(number)
        state = "Unknown" if known is None else "Reserved" if known["holder"] else "Not reserved"
        if lun["kind"] == "volume":  # every registered node may write to it, whichever holds the reservation
            state = "Unknown" if lab.snapshot is None else state_name(inventory.volume_state(lab.snapshot, lun["use"]))
        elif known is not None and known["holder"] in stopped:
            state = "Holder stopped"
        if lun["full"]:
            state = "Full"
        values: Row = {
            "Name": title("lun", number),
            "Used by": lun["use"],
            "Type": types["witness" if number in nested_witnesses else lun["kind"]],
            "Size": describe_size(lun["size"]) if lun["size"] else "",
            "Size" + ORDER: lun["size"],
            "Holder": (known and known["holder"]) or "",
            "Holder's key": (known and known["holder_key"]) or "",
            "Keys": "" if known is None else len(known["registrations"]),
            "Coordinator": lun["coordinator"],
        }
        found.append(row("lun", number, state, values))
    return found


def network_rows(lab: LiveLab) -> list[Row]:
    """Return a row for each heartbeat network and VM network."""
    scene = lab.scene
    members = {name: node for name, node in scene["nodes"].items() if node["state"] != "Evicted"}

    def is_off(link: str, node: SceneNode) -> bool:
        return link in node["cut"] or link in (f"network:{network}" for network in node["no_switch"])

    def values(name: str, use: str, link: str, *, works: bool) -> Row:
        missing = [name for name, node in members.items() if is_off(link, node) or node["process"] in STOPPED]
        connected = f"{len(members) - len(missing) if works else 0} of {count(len(members), 'node')}"
        return {
            "Name": name,
            "Use": use,
            "Role": "",
            "Metric": "",
            "Connected": connected,
            "Not connected": ", ".join(missing) if works else "all",
        }

    found = []
    services = compose_services(lab)
    for network in lab.definition.cluster_networks:
        bus = network.bus
        name = f"bus-{bus}"
        state = "Unknown" if lab.snapshot is None else lab.snapshot.network_state(bus).value
        works = scene["processes"].get(name) not in STOPPED
        cells = values(network.title, network_use(network).capitalize(), f"bus:{bus}", works=works)
        cells["Role"] = network.role.windows_name
        cells["Metric"] = network.effective_metric
        cells["Compose service"] = services.get(name, "")
        found.append(row("process", name, state, cells))
    for name in scene["cluster"]["networks"]:
        cut = [is_off(f"network:{name}", node) for node in members.values()]
        state = "Down" if all(cut) else "Partitioned" if any(cut) else "Up"
        cells = values(name, "VMs", f"network:{name}", works=True)
        cells["Compose service"] = services.get("switch", "")
        found.append(row("network", name, state, cells))
    return found
