"""The HTML around the timeline's chart: incidents, a VM's downtime by phase, and why the VM went to its host.

Buttons carry a `data-value` attribute, which the page receives when they are clicked.
"""

from collections import Counter
from collections.abc import Sequence
from html import escape
from typing import Final

from analysis.explain.timeline import capital
from frontends.api.live.playback import FactHistory
from frontends.console.pages.widgets import pill
from frontends.console.state.clock import on_windows
from frontends.console.state.recordings import IncidentRecording
from model.cluster.definition import ClusterDefinition, Role
from model.formats.wording import format_seconds
from model.history.bars import BarState, DownPhase, Outage
from model.history.brief import with_node_names
from orchestrator.observe.why import causes, explanation

MAX_STEPS: Final = 60
"""The maximum number of facts or log lines in an explanation."""
MAX_HOSTS: Final = 5
"""The maximum number of hosts in the comparison."""


def counted(number: int, noun: str) -> str:
    """Return a phrase such as "1 VM" or "1,000 VMs"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def choice_html(value: int, title: str, lines: str, *, chosen: bool) -> str:
    """Return an entry of the list of incidents. `lines` is HTML."""
    pressed = "true" if chosen else "false"
    return f'<li><button data-value="{value}" aria-pressed="{pressed}"><b>{escape(title)}</b>{lines}</button></li>'


def impact_html(outages: Sequence[Sequence[Outage]], *, complete: bool = True) -> str:
    """Summarise the outages of each VM in an incident. Unless they are `complete`, say what is missing."""
    if not complete:
        known = impact_html(outages) if any(outages) else ""
        return known + '<span class="dim">Not counted: VMs removed or renamed since</span>'
    totals = []
    down = 0
    for vm_outages in filter(None, outages):
        totals.append(sum(outage.length_us for outage in vm_outages))
        if vm_outages[-1].end_us is None:
            down += 1
    if down:
        return pill(f"{down:,} still down", "bad")
    if not totals:
        return pill("No downtime", "good")
    return pill(f"{len(totals):,} down, up to {format_seconds(max(totals) / 1e6)}", "wait")


def downtime_html(group: Role, outages: Sequence[Outage], definition: ClusterDefinition) -> str:
    """Return a VM's total downtime as a heading, a bar that is to scale, and a table of the phases."""
    name = escape(group.name)
    phases = Counter[DownPhase]()
    for outage in outages:
        phases.update(outage.phases)
    if not phases.total():
        return f"<h2>{name} has no recorded downtime</h2><p class='dim'>No fact in this period shows it down.</p>"
    verb = "has been" if outages[-1].end_us is None else "was"
    count = f" in {len(outages)} outages" if len(outages) > 1 else ""
    bar = ""
    rows = ""
    for phase in DownPhase:
        length_us = phases[phase]
        if not length_us:
            continue
        style = phase.name.lower()
        note = _phase_note(phase, length_us, group, definition)
        bar += f'<i class="{style}" style="flex-grow: {length_us}"></i>'
        rows += f'<tr><th scope="row"><i class="{style}"></i>{phase.heading}</th>'
        rows += f'<td>{format_seconds(length_us / 1e6)}</td><td class="dim">{note}</td></tr>'
    return (
        f"<h2>{name} {verb} down for {format_seconds(phases.total() / 1e6)}{count}</h2>"
        f'<div class="phase-bar" aria-hidden="true">{bar}</div><table class="plain phases">{rows}</table>'
        f'<p class="dim footnote">{_footnote(phases.total() / 1e6, definition)}</p>'
    )


def _footnote(down_s: float, definition: ClusterDefinition) -> str:
    time_scale = definition.properties.time_scale
    note = "Calculated from the cluster's events."
    if estimate := on_windows(down_s, time_scale):
        note += (
            f" The lab multiplies its timers by {time_scale:g}, so this is {estimate}."
            " That estimate also scales disk I/O and messages, which the lab does not."
        )
        if definition.properties.connection_loss_detection:
            note += " A real host that loses power closes no connection, so it is noticed later: see What if."
    return note


def _phase_note(phase: DownPhase, length_us: int, group: Role, definition: ClusterDefinition) -> str:
    """Return what a phase waits for, or the setting that determines its length."""
    timing = definition.timing()
    boot_us = timing.of_ms(group.vm.boot_delay_ms)
    silence = f"{format_seconds(timing.detection / 1e6)} without a heartbeat"
    boots = not group.resources and length_us >= boot_us > 0
    if phase is DownPhase.START and boots:
        return f"includes the boot delay of {format_seconds(boot_us / 1e6)}"
    if phase is DownPhase.DETECTION and definition.properties.connection_loss_detection:
        return f"a lost connection, or {silence}"
    return {
        DownPhase.DETECTION: f"up to {silence}",
        DownPhase.RESILIENCY: "ResiliencyDefaultPeriod" if group.resiliency_period_ms is None else "ResiliencyPeriod",
        DownPhase.STOP: "until its state is saved or copied",
        DownPhase.DECISION: "until a leader with quorum commits an owner",
        DownPhase.WAITING: "no node could start it",
        DownPhase.RESERVATION: "until only the new owner can write",
        DownPhase.START: "until it runs",
        DownPhase.STORAGE: "its host could not reach the disk",
        DownPhase.SPACE: "until its volume has free space",
        DownPhase.NETWORK: "its host had no link to the VM network",
        DownPhase.SWITCH: "until the virtual switch runs again",
        DownPhase.FAILED: "until it is retried or brought online",
        DownPhase.OFFLINE: "until it is brought online",
    }[phase]


def placement_html(fact_log: FactHistory, group: Role, state: BarState, *, stayed: bool) -> str:
    """Explain the assignment that led to a VM's `state`, with a button for each recorded step.

    `stayed` means that the assignment precedes the period on display.
    """
    definition = fact_log.definition
    if stayed:
        text = f"Its owner is still {state.host}. Its latest state in this period: {state.label}."
        return f"<h2>{escape(group.name)} has not moved</h2><p>{escape(text)}</p>"
    placed = f"<h2>Why this host?</h2><p>{escape(group.name)} was placed"
    if not state.fencing_token:
        return f"{placed} on no host in this period.</p>"
    facts = [fact for fact in fact_log.facts if fact.node]
    account = causes.explain(facts, definition, group.name, state.fencing_token)
    if account is None:
        return f"{placed} before the oldest fact that the console has.</p>"
    steps = ""
    for step in account.steps[:MAX_STEPS]:
        elapsed = format_seconds((step.fact.wall_us - account.zero_us) / 1e6)
        reason = with_node_names(step.fact.reason, definition)
        text = f"{definition.node_name(step.fact.node)}, {step.phase.value}: {reason}"
        steps += _step_html(fact_log.number(step.fact), f"+{elapsed}", text)
    shown = str(len(account.steps))
    if len(account.steps) > MAX_STEPS:
        shown = f"first {MAX_STEPS} of {shown}"
    choice = ""
    if account.candidates:
        rule = escape(with_node_names(account.rule, definition))
        choice = f"<p><b>Rule:</b> {rule}.</p>{_hosts_html(fact_log, account, group)}"
    return (
        f"<h2>Why {escape(definition.node_name(account.owner))}?</h2>"
        f"<p>{escape(explanation.summary(account, definition))}</p>{choice}"
        f"<details><summary>Recorded steps ({shown})</summary><ol class='jumps'>{steps}</ol></details>"
    )


def _hosts_html(fact_log: FactHistory, account: causes.AssignmentHistory, group: Role) -> str:
    """Compare the hosts as they were just before the assignment."""
    definition = fact_log.definition
    assignment = next(
        step.fact
        for step in account.steps
        if step.fact.kind == "GROUP_ASSIGNED" and step.fact.number("fencing_token") == account.fencing_token
    )
    scene = fact_log.after(fact_log.number(assignment) - 1)
    groups = Counter[str]()
    used_mb = Counter[str]()
    for other in definition.groups:
        view = scene["groups"][other.name]
        if view["state"] not in ("Offline", "Failed") and other is not group:
            groups[view["to"] or view["owner"]] += 1
            used_mb[view["to"] or view["owner"]] += other.vm.memory_mb
    nodes = sorted(
        definition.nodes,
        key=lambda node: (node.id != account.owner, node.id != account.previous, node.id not in account.candidates),
    )
    columns = ["Result", "VMs"]
    notes = []
    if any(node.site for node in nodes):
        columns.insert(1, "Site")
    if any(node.memory_mb for node in nodes):
        columns.append("Free")
        notes.append(f"{escape(group.name)} needs {group.vm.memory_mb / 1024:.4g} GiB.")
    rows = ""
    for node in nodes[:MAX_HOSTS]:
        state = scene["nodes"][node.name]["state"]
        cells = {"Result": _result_html(node.id, state, account), "Site": escape(node.site), "VMs": "", "Free": ""}
        if state == "Up" or node.id == account.owner:
            cells["VMs"] = str(groups[node.name])
            cells["Free"] = f"{(node.memory_mb - used_mb[node.name]) / 1024:.4g} GiB" if node.memory_mb else "not set"
        row = "".join(f"<td>{cells[column]}</td>" for column in columns)
        rows += f'<tr><th scope="row">{escape(node.name)}</th>{row}</tr>'
    heads = "".join(f"<th>{column}</th>" for column in ("Host", *columns))
    if rest := nodes[MAX_HOSTS:]:
        candidates = sum(node.id in account.candidates for node in rest)
        notes.append(f"Not shown: {counted(len(rest), 'host')}, including {counted(candidates, 'candidate')}.")
    table = f'<table class="plain hosts-compared"><tr>{heads}</tr>{rows}</table>'
    return f'{table}<p class="dim footnote">{" ".join(notes)}</p>'


def _result_html(node_id: int, state: str, account: causes.AssignmentHistory) -> str:
    if node_id == account.owner:
        return pill("chosen", "good")
    if node_id in account.candidates:
        return "candidate"
    return "ruled out" if state == "Up" else state


def causes_html(logs: IncidentRecording) -> str:
    """Return the causes found in a real cluster's logs, with a button for each supporting line."""
    parts = ["<h2>Causes found in the logs</h2>"]
    for cause in logs.causes:
        steps = "".join(_step_html(position, "", line) for position, line in logs.evidence(cause)[:MAX_STEPS])
        parts.append(f"<h3>{escape(capital(cause.text))}</h3>")
        parts.append(f"<p>Confidence: {cause.confidence.value}. {escape(cause.advice)}</p>")
        parts.append(f"<ol class='jumps'>{steps}</ol>")
    return "".join(parts)


def _step_html(position: int, when: str, text: str) -> str:
    time = f"<time>{when}</time> " if when else ""
    return f'<li><button data-value="{position}">{time}<span>{escape(text)}</span></button></li>'
