"""Count the messages and bytes that a simulated lab sends and stores."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

from frontends.api.metrics.route import Scrape
from model.cluster.vocabulary import NO_NODE
from node.core.interface.effects import Publish, Send
from node.net import codec
from orchestrator.observe.observer import MAX_GROUP_ROWS
from orchestrator.observe.snapshot import Snapshot
from runtime.rpc.view_codec import to_proto
from sim.checkers.lab import CheckedWorld
from sim.world.machine import Machine

from .harness import BenchRun, entry, option
from .limit import LargeLab

REST_S = 30


def tapped(world: CheckedWorld) -> Counter[str]:
    """Return live counters of heartbeats (`read`) and of bytes sent (`heartbeat_bytes`, `other_bytes`)."""
    counts: Counter[str] = Counter()
    buses, cluster = len(world.network.buses), world.definition.id

    def count(machine: Machine, perform: Callable[[Any], None], effect: Publish | Send) -> None:
        if isinstance(effect, Publish):
            counts["read"] += buses * (len(world.machines) - 1 if effect.to == NO_NODE else 1)
            counts["heartbeat_bytes"] += buses * len(codec.heartbeat_bytes(cluster, effect.heartbeat))
        else:
            sender = codec.KnownNodes(cluster, machine.node, frozenset())
            identity = machine.saved.store, machine.core.incarnation
            counts["other_bytes"] += len(codec.envelope_bytes(sender, *identity, effect.to, effect.message))
        perform(effect)

    for machine in world.machines.values():
        for kind in (Publish, Send):
            machine._performs[kind] = partial(count, machine, machine._performs[kind])
    return counts


def snapshot_of(lab: LargeLab) -> Snapshot:
    """Return the snapshot that `hvc status` would collect."""
    world = lab.world
    brief = len(world.machines) * len(world.definition.groups) > MAX_GROUP_ROWS
    views = {n: m.core.view(m.clock(), brief=brief and m is not lab.leader) for n, m in world.machines.items()}
    return Snapshot(world.definition, views)


@entry(comparable=True)
@option("--nodes", 16, "Hosts.", minimum=2)
@option("--vms", 256, "VMs.")
def command(run: BenchRun, nodes: int, vms: int) -> None:
    lab = LargeLab(nodes, vms)
    lab.measured(lab.up)
    lab.wait(10)
    counts = tapped(lab.world)
    lab.wait(REST_S)
    snapshot = snapshot_of(lab)
    run.record(
        "idle",
        heartbeats_read_per_s=counts["read"] / REST_S,
        heartbeat_bytes_per_s=counts["heartbeat_bytes"] / REST_S,
        database_bytes=len(lab.leader.core.replica.database.encode()),
        status_bytes=sum(to_proto(view).ByteSize() for view in snapshot.replies.values()),
        metric_series=sum(len(family.samples) for family in Scrape(snapshot).collect()),
    )
    counts.clear()
    before = lab.leader.core.state.commit
    run.check(not lab.measured(lab.kill)["problems"], "the failover did not complete")
    entries = lab.leader.core.state.commit - before
    run.record("a host dies", log_entries=entries, sent_bytes=counts["other_bytes"], facts=len(lab.world.facts))
