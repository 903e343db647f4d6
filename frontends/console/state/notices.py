"""The notices on the overview: what is wrong, what the cluster is waiting for, and what the visitor can do.

The notices explain the problems that `model.status.health` finds; they do not decide whether the lab is healthy.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from frontends.api.live.monitor import LiveLab
from frontends.api.live.playback import FactHistory
from frontends.console.state.commands import Command, command, new_cluster, restarts
from frontends.console.state.items import NOT_IN_CLUSTER, STOPPED, compose_services, link_titles, node_state, title
from model.cluster.creation import ALL_WIPED, CONTACT_REMEDY, HOSTS_DISAGREE
from model.cluster.properties import resiliency_us
from model.cluster.vocabulary import NodeId
from model.formats.counts import count
from model.formats.wording import name_list
from model.history.brief import with_node_names
from model.history.recorded import PROCESS
from model.status import health, redundancy
from model.status.unregistered import registration_note
from model.status.view import VolumeView
from model.storage.volume_resource import DOWN_STATES

MAX_NAMES: Final = 3
_RESTART_LABELS: Final = {"dead": "Start", "frozen": "Thaw", health.UNREACHABLE: "Start"}
_EFFECTS: Final = {
    "bus": "No heartbeat travels there.",
    "san": "No VM can read or write its disk.",
    "witness": "The cluster cannot use its vote.",
    "switch": "Clients cannot reach the VMs of this cluster.",
}
_UNTROUBLED: Final = ("Up", "Evicted", "Bare")


@dataclass(frozen=True, slots=True)
class Notice:
    """One notice. `item` is the (kind, name) whose details explain it. `remedy` labels the button for `commands`.

    If the cluster is waiting, `until_us` is the time when the wait ends, in microseconds since 1970.
    """

    tone: str
    headline: str
    text: str = ""
    item: tuple[str, str] | None = None
    remedy: str = ""
    commands: tuple[Command, ...] = ()
    until_us: int = field(default=0, compare=False)


def notices(lab: LiveLab) -> list[Notice]:
    """Return the notices for a lab and its guest clusters, causes before effects."""
    state = lab.lab_state
    if state is None:
        return []
    cluster = _bare_hosts(lab, state) if lab.scene["cluster"]["bare"] else _quorum(lab, state)
    found = [*_processes(lab), *cluster, *_nodes(lab), *_links(lab), *_volumes(lab), *_groups(lab)]
    explained = _explained_subjects(lab, state)
    rest = [problem for problem in health.reported_problems(state) if problem.subject not in explained]
    if rest and health.verdict(state) is not health.Health.DOWN:
        found.append(_other_problems(lab, rest))
    for nested in lab.nested.values():
        if nested.lab_state is None:
            continue
        problems = [problem.text for problem in health.reported_problems(nested.lab_state)]
        if problems:
            headline = f"Guest cluster {nested.definition.name} is not healthy:"
            text = nested.retarget(health.summarize(problems, MAX_NAMES))
            found.append(Notice("wait", headline, f"{text}."))
    if lab.fact_log.unread:
        found.append(Notice("plain", "The history is incomplete.", unread_warning(lab.fact_log)))
    if note := registration_note(state.cluster.definition):
        found.append(Notice("wait", "Not every VM on the storage is in the cluster:", f"{note}."))
    if offline := redundancy.offline_note(state.cluster):
        found.append(Notice("plain", "Cluster Group is not fully online:", f"{offline}."))
    if unprotected := [text for text in redundancy.warnings(state.cluster) if text != offline]:
        found.append(Notice("plain", "Not every VM can fail over:", f"{health.summarize(unprotected, MAX_NAMES)}."))
    return found


def unread_warning(fact_log: FactHistory) -> str:
    """Return what to know about a history that lacks the log of a node, or ""."""
    if not fact_log.unread:
        return ""
    return f"The log of {name_list(fact_log.unread)} cannot be read, so earlier outages may be shown too long."


def _explained_subjects(lab: LiveLab, state: health.LabState) -> set[str]:
    """Return the names of the objects whose problems already have a specific notice."""
    scene = lab.scene
    troubled_nodes = {name for name, node in scene["nodes"].items() if node_state(node) not in _UNTROUBLED}
    subjects = troubled_nodes | _stopped_processes(lab).keys()
    subjects.update(name for name, node in scene["nodes"].items() if node["cut"])
    subjects.update(name for name, group in scene["groups"].items() if group["owner"] in troubled_nodes)
    subjects.update(name for name, space in state.cluster.spaces().items() if space.full)
    subjects.update(volume.name for volume in _down_volumes(lab))
    subjects.update(problem.subject for problem in state.nested_problems)
    for notice in _volumes(lab):
        if notice.tone == "bad":
            subjects.update(_vms_on(lab, notice.item))
    if lab.snapshot is not None:
        subjects.update(problem.name for problem in lab.snapshot.problems())
    return subjects


def _stopped_processes(lab: LiveLab) -> dict[str, str]:
    return {name: state for name, state in lab.scene["processes"].items() if state in STOPPED}


def _are(names: Sequence[str], state: str) -> str:
    return f"{name_list(names)} {'is' if len(names) == 1 else 'are'} {state}."


def _latest_us(lab: LiveLab, kind: str, **about: str) -> int:
    """Return the time of the latest fact of this kind with these attributes, or 0 if none is kept."""
    for fact in reversed(lab.fact_log.facts):
        if fact.kind == kind and about.items() <= fact.about.items():
            return fact.wall_us
    return 0


def _remedy(
    lab: LiveLab, kind: str, names: Sequence[str], label: str, verb: str = ""
) -> tuple[str, tuple[Command, ...]]:
    """Return a button's label and its commands: the command `label` of each item for which it is possible."""
    commands = []
    for name in names:
        offered = command(lab, kind, name, label)
        if offered and not offered.refusal:
            commands.append(offered)
    target = title(kind, names[0]) if len(names) == 1 else count(len(commands), kind)
    return f"{verb or label} {target}", tuple(commands)


def _bare_hosts(lab: LiveLab, state: health.LabState) -> Iterator[Notice]:
    create = new_cluster(lab)
    if state.cluster.is_wiped:
        yield Notice("bad", NOT_IN_CLUSTER, f"No VM runs: {ALL_WIPED}.", remedy=create.label, commands=(create,))
    elif health.verdict(state) is health.Health.DOWN:
        yield Notice("bad", NOT_IN_CLUSTER, f"{HOSTS_DISAGREE.capitalize()}; {CONTACT_REMEDY}.")
    else:
        yield Notice("plain", NOT_IN_CLUSTER, "No VM can fail over.", remedy=create.label, commands=(create,))


def _quorum(lab: LiveLab, state: health.LabState) -> Iterator[Notice]:
    if health.verdict(state) is not health.Health.DOWN:
        return
    cluster = lab.scene["cluster"]
    text = "No node is responding."
    if state.cluster.replies:
        text = f"It runs no VM until {cluster['needed']} of its {count(cluster['votes'], 'vote')} are together."
    commands = tuple(restarts(lab))
    has_stopped = all(node["process"] in ("dead", "frozen") for node in lab.scene["nodes"].values())
    is_known = state.cluster.replies or has_stopped
    headline = "The cluster has no quorum." if is_known else "The console cannot tell whether the cluster has quorum."
    if len(commands) > 1:
        yield Notice("bad", headline, text, remedy="Start everything", commands=commands)
    else:  # a single stopped process has its own notice with a button
        yield Notice("bad", headline, text)


def _nodes(lab: LiveLab) -> Iterator[Notice]:
    """Yield one notice for each set of nodes that are in the same state."""
    alike: dict[tuple[str, str, bool], list[str]] = {}
    for name, node in lab.scene["nodes"].items():
        if node_state(node) not in _UNTROUBLED:
            alike.setdefault((node_state(node), node["process"], _is_cut_off(lab, name)), []).append(name)
    for (state, process, is_cut_off), names in sorted(alike.items(), key=lambda entry: entry[0][1] not in STOPPED):
        if state == "Quarantined":
            remedy = _remedy(lab, "node", names, "End quarantine", "End the quarantine of")
        elif state == "Paused":
            remedy = _remedy(lab, "node", names, "Resume")
        elif process in STOPPED:
            remedy = _remedy(lab, "node", names, _RESTART_LABELS[process])
        elif _has_no_broker(lab):
            remedy = "", ()
        else:
            remedy = _remedy(lab, "node", names, "Heal all links", "Heal the links of")
        text, until_us = _node_wait(lab, state, names)
        headline = _are(names, state.lower())
        if state == "Down" and process in STOPPED:
            headline = _are(names, process)
        elif is_cut_off:
            headline = _are(names, f"cut off, and therefore {state.lower()}")
        yield Notice("wait", headline, text + _containers(lab, names), ("node", names[0]), *remedy, until_us)


def _is_cut_off(lab: LiveLab, name: str) -> bool:
    node = lab.scene["nodes"][name]
    if node["process"] in STOPPED or node["state"] not in ("Down", "Isolated"):
        return False
    return lab.snapshot is not None and lab.snapshot.is_cut_off(NodeId(node["id"]))


def _has_no_broker(lab: LiveLab) -> bool:
    return all(f"bus-{bus}" in _stopped_processes(lab) for bus in lab.definition.enabled_buses)


def _containers(lab: LiveLab, names: Sequence[str]) -> str:
    """Return a space and a sentence with the processes' compose services and missing Docker networks, or ""."""
    services = compose_services(lab)
    members = () if lab.snapshot is None else lab.snapshot.members
    for member in members:
        if member.disconnected and member.name in services:
            services[member.name] += f" (disconnected from {name_list(member.disconnected)})"
    found = [services[name] for name in names if name in services]
    if not found:
        return ""
    return f" Compose {'service' if len(found) == 1 else 'services'}: {name_list(found)}."


def _node_wait(lab: LiveLab, state: str, names: Sequence[str]) -> tuple[str, int]:
    """Return what the cluster does about nodes in this state, and when its wait ends (0 if it is not waiting)."""
    scene = lab.scene
    definition = lab.definition
    timing = definition.timing()
    peer = str(scene["nodes"][names[0]]["id"])
    it, its = ("it", "its") if len(names) == 1 else ("them", "their")
    owned = [group for group in definition.groups if scene["groups"][group.name]["owner"] in names]
    unmonitored = [group for group in owned if scene["groups"][group.name]["state"] == "Unmonitored"]
    if state in ("Dead", "Frozen"):
        since = _latest_us(lab, PROCESS, process=names[0])
        text = "The cluster has not noticed yet; it waits for missed heartbeats."
        if not scene["cluster"]["leader"]:
            return "", 0
        return text, since and since + timing.detection
    if state == "Unreachable" or not scene["cluster"]["quorum"]:
        return "", 0
    if state == "Isolated" and unmonitored:
        since = _latest_us(lab, "NODE_ISOLATED", peer=peer)
        since = since and max(since, _latest_us(lab, "LEADER_ELECTED"))  # a new leader starts the wait again
        period = min(resiliency_us(definition.properties, group.resiliency_period_ms) for group in unmonitored)
        vms = count(len(unmonitored), "VM").removeprefix("1 ")
        return (
            f"The cluster waits for {it} to return before it restarts {its} {vms} elsewhere.",
            since and since + period,
        )
    if state == "Quarantined":
        since = _latest_us(lab, "NODE_QUARANTINED", peer=peer)
        return f"The cluster keeps {it} out after repeated failures.", since and since + timing.quarantine
    if state == "Paused":
        return f"The cluster places no VM on {it}.", 0
    if state == "Joining":
        return "A node joins as soon as it reaches the leader.", 0
    left = f", and has not restarted {len(owned)} of {its} VMs and roles" if owned else ""
    return f"The cluster continues without {it}{left}.", 0


def _processes(lab: LiveLab) -> Iterator[Notice]:
    """Yield a notice for each stopped process other than a node. Brokers in the same state share one."""
    alike: dict[tuple[str, str], list[str]] = {}
    for name, state in _stopped_processes(lab).items():
        alike.setdefault(("bus" if name.startswith("bus-") else name, state), []).append(name)
    for (part, state), names in alike.items():
        kind = "witness" if part == "witness" else "process"
        tone = "bad" if part in ("san", "switch") else "wait"
        text = _EFFECTS.get(part, "")
        if part == "bus" and _has_no_broker(lab):
            tone = "bad"
            text = "No network is left for heartbeats, so every node is cut off from the others."
        label, commands = _remedy(lab, kind, names, _RESTART_LABELS[state])
        if len(names) > 1:
            label = f"{_RESTART_LABELS[state]} {count(len(names), 'network')}"
        headline = _are([title(kind, name) for name in names], state)
        yield Notice(tone, headline, text + _containers(lab, names), (kind, names[0]), label, commands)


def _links(lab: LiveLab) -> Iterator[Notice]:
    """Yield a notice about the failed links of nodes that are up, unless a stopped process explains them."""
    scene = lab.scene
    stopped = {name.replace("-", ":") for name in _stopped_processes(lab)}  # the process bus-A carries the link bus:A
    if "san" in stopped:
        stopped.add("array")

    def is_unexplained(link: str) -> bool:
        kind = link.partition(":")[0]
        return link not in stopped and kind not in stopped

    all_buses = {f"bus:{bus}" for bus in lab.definition.enabled_buses} - stopped
    names = []
    links: set[str] = set()
    for name, node in scene["nodes"].items():
        cut = set(filter(is_unexplained, node["cut"]))
        if cut >= all_buses and not _has_known_link_fault(lab, name):
            cut -= all_buses  # a node that is up and hears no other has lost its peers, which have their own notice
        if cut and node_state(node) == "Up":
            names.append(name)
            links |= cut
    if names and scene["cluster"]["quorum"]:
        text = f"Links down: {link_titles(sorted(links))}.{_containers(lab, names)}"
        remedy = _remedy(lab, "node", names, "Heal all links", "Heal the links of")
        yield Notice("wait", f"{name_list(names)} lost a link.", text, ("node", names[0]), *remedy)


def _has_known_link_fault(lab: LiveLab, name: str) -> bool:
    members = () if lab.snapshot is None else lab.snapshot.members
    is_disconnected = any(member.name == name and member.disconnected for member in members)
    return is_disconnected or bool(lab.scene["nodes"][name]["injected"])


def _vms_on(lab: LiveLab, item: tuple[str, str] | None) -> list[str]:
    """Return the VMs that are online on a LUN."""
    groups = lab.scene["groups"].items()
    if item is None or item[0] != "lun":
        return []
    return [name for name, vm in groups if int(item[1]) in vm["luns"] and vm["state"] == "Online"]


def _down_volumes(lab: LiveLab) -> list[VolumeView]:
    if lab.snapshot is None or lab.snapshot.best is None:
        return []
    return [volume for volume in lab.snapshot.best.volumes if volume.resource in DOWN_STATES]


def _paused_sentence(lab: LiveLab, item: tuple[str, str]) -> str:
    """Return a sentence about the paused VMs of a LUN, followed by a space, or "" if it has none."""
    vms = _vms_on(lab, item)
    if not vms:
        return ""
    return _are(vms, "Paused-Critical") + " "


def _volumes(lab: LiveLab) -> Iterator[Notice]:
    """Yield a notice about each volume that is offline, failed, full or low on space."""
    for down in _down_volumes(lab):
        item = ("lun", str(down.lun))
        commands = _remedy(lab, "lun", [item[1]], "Bring online")[1]
        paused = _paused_sentence(lab, item)
        text = f"{paused}No VM can run on it until it is online."
        yield Notice("bad", f"{down.name} is {down.resource.name.lower()}.", text, item, "Bring online", commands)
    spaces = lab.snapshot.spaces() if lab.snapshot is not None else {}
    for volume in lab.definition.volumes:
        if (space := spaces.get(volume.name)) is None or not space.low:
            continue
        item = ("lun", str(volume.lun))
        label = "Delete the large file" if space.filler else "Grow"
        commands = _remedy(lab, "lun", [item[1]], label)[1]
        also = " Removing a checkpoint frees space too." if space.checkpoints else ""
        if space.full:
            paused = _paused_sentence(lab, item)
            text = f"{paused}A failover does not help; VMs resume when there is free space.{also}"
            yield Notice("bad", f"{volume.name} is full.", text, item, label, commands)
        else:
            text = f"Its VMs will be paused when it is full.{also}"
            yield Notice("wait", f"{volume.name} is almost full.", text, item, label, commands)


def _groups(lab: LiveLab) -> Iterator[Notice]:
    """Yield a notice about the groups and resources that the cluster could not bring online."""
    waiting = lab.snapshot.problems() if lab.snapshot is not None else []
    if not waiting:
        return
    first = waiting[0]
    names = [problem.name for problem in waiting]
    groups = [name for name in names if name in lab.scene["groups"]]
    retry = {None: "does not try again", 0.0: "tries again when that changes"}.get(first.retry_s, "will try again")
    text = f"{first.name}: {with_node_names(first.reason, lab.definition)}. The cluster {retry}."
    until_us = lab.snapshot_us + int(first.retry_s * 1e6) if first.retry_s else 0
    headline = _are(names, "not online")
    if groups:
        remedy = _remedy(lab, "group", groups, "Bring online", "Try again to start")
        yield Notice("bad", headline, text, ("group", groups[0]), *remedy, until_us)
    else:
        yield Notice("bad", headline, text, until_us=until_us)


def _other_problems(lab: LiveLab, problems: Sequence[health.HealthProblem]) -> Notice:
    first, *others = (problem.text for problem in problems)
    if not problems[0].subject:  # a name keeps its case
        first = first[0].upper() + first[1:]
    headline = f"{first}."
    text = f"Also: {health.summarize(others, MAX_NAMES - 1)}." if others else ""
    if problems[0] is health.NO_WITNESS_VOTE:
        remedy = _remedy(lab, "witness", ["witness"], "Bring online", "Retry the")
        return Notice("wait", headline, text, ("witness", "witness"), *remedy)
    subject = problems[0].subject
    return Notice("wait", headline, text, ("group", subject) if subject in lab.scene["groups"] else None)
