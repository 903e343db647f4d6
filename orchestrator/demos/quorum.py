"""The demos `quorum` and `split-brain`: how votes decide whether a cluster runs, and which side of a partition does."""

from collections.abc import AsyncGenerator
from typing import Final

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import NodeId
from model.history.brief import with_node_names
from model.history.facts import FactKind
from orchestrator.driver.state import ProcessState
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.array_status import accepted, writes
from orchestrator.operate.faults import injection

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import HEALTHY_S, TAKEOVER_S, Stage, owner_in
from .steps import DemoStep, StepAnnouncement, verify_data

VM: Final = "D1"
SITES: Final = ("site:North", "site:South")


def witness() -> tuple[DemoStep, ...]:
    """Return the steps of the demo `quorum`."""
    return (
        DemoStep("Count the votes", count_votes),
        DemoStep("One host dies, and the witness gets a vote", kill_idle_host),
        DemoStep("A second host dies, and the witness saves the last", kill_owner),
        DemoStep("The witness fails, and the cluster stops", kill_witness),
        DemoStep("Bring the votes back", restore_votes),
        DemoStep("Verify the data", verify_data(VM)),
    )


def split_brain() -> tuple[DemoStep, ...]:
    """Return the steps of the demo `split-brain`."""
    return (
        DemoStep("Count the votes", count_votes),
        DemoStep("The link between the sites fails", cut_sites),
        DemoStep("The link returns", heal_sites),
        DemoStep("Verify the data of D1", verify_data("D1")),
        DemoStep("Verify the data of D2", verify_data("D2")),
    )


def _votes(snapshot: Snapshot) -> str:
    """Return a sentence on who votes and how many votes are needed."""
    best = snapshot.best
    assert best is not None, "a node has just replied"
    voters = [node.name for node in best.nodes if node.dynamic_weight] + ["the witness"] * best.witness_dynamic_weight
    return f"{best.needed} of {best.votes} votes are needed. The voters are {', '.join(voters)}."


async def _settled(stage: Stage) -> Snapshot:
    """Wait until the lab is healthy and the votes, which change one at a time, add up to an odd number."""

    def settled(snapshot: Snapshot) -> bool:
        return not snapshot.unhealthy() and snapshot.best is not None and snapshot.best.votes % 2 == 1

    return await stage.hosts.until(settled, "a healthy lab with an odd number of votes", HEALTHY_S)


async def count_votes(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Show the votes of the healthy cluster."""
    definition = stage.hosts.driver.definition
    even = len(definition.nodes) % 2 == 0
    yield StepAnnouncement(
        "Count the votes",
        f"The cluster has {len(definition.nodes)} hosts and a witness. It runs only while more than half of the votes "
        "are in contact. That majority is the quorum, and two separate groups of hosts can never both have it.",
        "Each host has one vote. "
        + ("So does the witness, to make the total odd." if even else "The total is odd, so the witness has none."),
    )
    snapshot = await _settled(stage)
    stage.narrator.note(_votes(snapshot))
    for group in definition.groups:
        stage.narrator.note(f"{group.name} runs on {owner_in(snapshot, group.name).name}.")
        await stage.warm(group.name)


async def kill_idle_host(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Kill a host without VMs, and show how dynamic quorum and the dynamic witness adjust the votes."""
    before = await stage.owner(VM)
    idle = next(node for node in reversed(stage.hosts.driver.definition.nodes) if node.id != before.node)
    yield StepAnnouncement(
        f"Kill {idle.name}",
        f"`hvc kill {idle.name}` powers off a host that runs no VM.",
        f"Two of three votes remain, so {VM} keeps running. The cluster then removes the dead host's vote (dynamic "
        "quorum) and gives one to the witness (dynamic witness), so that it can survive another failure.",
    )

    def adjusted(snapshot: Snapshot) -> bool:
        best = snapshot.best
        if best is None or not snapshot.has_leader or not best.witness_dynamic_weight:
            return False
        return not any(row.id == idle.id and row.dynamic_weight for row in best.nodes)

    async with stage.narrating():
        stage.narrator.action((await injection.kill(stage.hosts.driver, idle.name)).text)
        after = await stage.hosts.until(adjusted, "the witness to get a vote", TAKEOVER_S)
    stage.narrator.note(_votes(after))
    stage.narrator.check(owner_in(after, VM) == before, f"{VM} was not interrupted", f"{VM} was restarted")


async def kill_owner(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Kill one of the last two hosts. The other keeps quorum with the witness."""
    lost = await stage.owner(VM)
    yield StepAnnouncement(
        f"Kill {lost.name}",
        f"`hvc kill {lost.name}` powers off the host of {VM}. Only one of the three hosts is left.",
        f"The last host and the witness are two of three votes. The cluster keeps quorum and restarts {VM}.",
    )
    recovery = await stage.inject(VM, lambda: injection.kill(stage.hosts.driver, lost.name))
    if recovery is None:
        return
    stage.narrator.note(_votes(await stage.hosts.snapshot(retry=True)))
    name = recovery.owner.name
    stage.narrator.check(name != lost.name, f"{VM} runs on {name}", f"{VM} is still assigned to {lost.name}")
    reaction = f"keeps quorum with the witness; restarts {VM}"
    stage.outcomes.append(FaultOutcome("A second host is killed", VM, reaction, NO_CLUSTER, recovery.gap.seconds))


async def kill_witness(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Kill the witness, which leaves the last host without quorum."""
    last = await stage.owner(VM)
    yield StepAnnouncement(
        "Kill the witness",
        "`hvc kill witness` stops the file server that holds the witness share.",
        f"{last.name} is healthy, but it has only one of three votes. It cannot know whether another host is running "
        f"with the witness, so it logs event 1177 and turns {VM} off.",
    )

    def stopped(snapshot: Snapshot) -> bool:
        return NodeId(last.node) in snapshot.replies and not snapshot.quorum and not snapshot.running(NodeId(last.node))

    async with stage.narrating() as fault_us:
        stage.narrator.action((await injection.kill(stage.hosts.driver, "witness")).text)
        await stage.hosts.until(stopped, f"{last.name} to lose quorum and stop {VM}", TAKEOVER_S)
    await _check_quorum_lost(stage, {last.name}, fault_us)
    stage.narrator.note(f"{VM} is off, although its host and its disk work.")


async def _check_quorum_lost(stage: Stage, names: set[str], since_us: int) -> None:
    """Check that each of these nodes has logged event 1177."""
    definition = stage.hosts.driver.definition
    reasons = {
        definition.node_name(fact.node): with_node_names(fact.reason, definition)
        for fact in await stage.hosts.all_facts()
        if fact.kind == FactKind.QUORUM_LOST.name and fact.monotonic_us >= since_us
    }
    for name in sorted(names):
        stage.narrator.check(
            name in reasons, f"{name} logged event 1177: {reasons.get(name)}", f"{name} did not log event 1177"
        )


async def restore_votes(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Start the witness, which is enough for quorum, and then the dead hosts."""
    driver = stage.hosts.driver
    dead = [member.name for member in await driver.members() if member.node and member.state is ProcessState.DEAD]
    yield StepAnnouncement(
        "Start the witness, then the hosts",
        f"`hvc start witness` brings one vote back. After {VM} is online, {' and '.join(dead)} are started too.",
        f"The last host and the witness form the cluster again and start {VM}. Once all three hosts vote, the witness "
        "gives up its vote.",
    )
    async with stage.narrating() as began_us:
        stage.narrator.action((await injection.start(driver, "witness")).text)
        recovery = await stage.await_recovery(VM, 0, began_us)
        for name in dead:
            stage.narrator.action((await injection.start(driver, name)).text)
        after = await _settled(stage)
    stage.narrator.note(_votes(after))
    if recovery is not None:
        stage.narrator.note(f"{VM} runs on {owner_in(after, VM).name}.")
        reaction, until = f"loses quorum; stops {VM}", "the witness returned"
        stage.outcomes.append(
            FaultOutcome("The witness is killed", VM, reaction, NO_CLUSTER, recovery.gap.seconds, until)
        )


async def cut_sites(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Cut the link between two sites of equal size, and check that only one of them keeps running VMs."""
    definition, narrator = stage.hosts.driver.definition, stage.narrator
    before = await _settled(stage)
    assert before.best is not None, "a leader has replied"
    sites: dict[int, str] = {node.id: node.site for node in definition.nodes}
    winner = sites[before.best.leader]
    losers = [node for node in definition.nodes if node.site != winner]
    group = next(group for group in definition.groups if sites[owner_in(before, group.name).node] != winner)
    old = owner_in(before, group.name)
    yield StepAnnouncement(
        "Cut the link",
        f"`hvc cut {' '.join(SITES)}` separates the sites. Every host still runs and reaches the array, and each site "
        "sees the other as dead. If both restarted the other's VM, two copies would write to one disk: a split brain.",
        f"Each site has two of five votes, so the witness decides. {before.node_name(before.best.leader)} in {winner} "
        f"holds it. {losers[0].site} loses quorum and turns {group.name} off, and {winner} restarts it.",
    )
    recovery = await stage.inject(group.name, lambda: injection.cut(stage.hosts.driver, SITES[0], SITES[1:]))
    if recovery is None:
        return
    mark = max((row.sequence for row in await stage.hosts.journal()), default=0)

    def yielded(snapshot: Snapshot) -> bool:
        # A node's view shows that its lease has expired up to a heartbeat before the node acts on it and restarts.
        for node in losers:
            reply = snapshot.replies.get(node.id)
            if reply is None or reply.runs or reply.incarnation == before.replies[node.id].incarnation:
                return False
        return True

    await stage.hosts.until(yielded, f"the hosts in {losers[0].site} to stop their VMs", TAKEOVER_S)
    await _check_quorum_lost(stage, {node.name for node in losers}, recovery.fault_us)
    new = recovery.owner
    narrator.check(sites[new.node] == winner, f"{group.name} runs on {new.name}", f"{new.name} is not in {winner}")
    await stage.warm(group.name)
    late = accepted(writes(await stage.hosts.journal(mark + 1), group.disk.lun, initiator_name(old.name)))
    narrator.check(
        not late,
        f"only one copy writes: since the takeover, the array has accepted no write from {old.name} to that disk",
        f"the array accepted {len(late)} writes from {old.name} after the takeover",
    )
    reaction = f"{winner} keeps quorum and restarts {group.name}"
    stage.outcomes.append(
        FaultOutcome("The sites are separated", group.name, reaction, NO_CLUSTER, recovery.gap.seconds)
    )


async def heal_sites(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Restore the link, and check that the losing site rejoins without taking a VM back."""
    names = [group.name for group in stage.hosts.driver.definition.groups]
    before = [await stage.owner(name) for name in names]
    yield StepAnnouncement(
        "Restore the link",
        f"`hvc heal {' '.join(SITES)}` reconnects the sites.",
        "The hosts that lost rejoin and adopt the winners' database. There is nothing to merge, because they could "
        "change nothing without quorum.",
    )
    async with stage.narrating():
        stage.narrator.action((await injection.heal(stage.hosts.driver, SITES[0], SITES[1:])).text)
        after = await _settled(stage)
    stage.narrator.note(_votes(after))
    unchanged = [owner_in(after, name) for name in names] == before
    stage.narrator.check(unchanged, "all hosts are up, and no VM was restarted", "a VM was restarted or moved")
