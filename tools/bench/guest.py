"""Time the failover of a role in a guest cluster, by phase.

Two hosts run three guest nodes, and then two. The VM that owns the role is killed repeatedly. With two guest nodes the
survivor must first win the witness, which takes 0.7 s at the default time scale.
"""

from model.cluster.definition import Role, VirtualDisk
from model.cluster.policy import Policy
from model.cluster.vm import Vm
from model.cluster.vocabulary import LunId, NodeId
from model.lab.lab import Lab, LabLun, LabNode, LabVm
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.observe.observer import Observer
from orchestrator.operate.nested.drivers import LocalNestedDriver

from .failover import PROBE_S, timed_kill
from .harness import BenchRun, entry, option
from .labs import healthy_status, make_lab, running

ROLE = "Orders"
SLOW_RESTART = Policy(restart_threshold=1000, restart_delay_ms=20_000)
"""The high threshold keeps a VM that crashes this often from staying failed. The delay keeps it down until its
heartbeats are missed; a faster restart would be detected early, by its new incarnation.
"""


def _lab(nested: int, time_scale: float) -> Lab:
    hosts = make_lab(2, nested, time_scale, pending_timeout_ms=1_800_000)
    cluster = Lab(
        name="GUESTS",
        nodes=tuple(LabNode(NodeId(n), f"G{n}", transports=(Transport.ISCSI,)) for n in range(1, nested + 1)),
        luns=(LabLun(LunId(10), 16 << 20), LabLun(LunId(11), 16 << 20)),
        vms=(LabVm(Role(ROLE, VirtualDisk(LunId(11)), vm=Vm(boot_delay_ms=0))),),
        witness_lun=LunId(10),
        properties=hosts.properties,
    )
    homes = [NodeId(1 + node.id % 2) for node in cluster.nodes]
    vms = tuple(
        replace(vm, role=replace(vm.role, name=node.name, owner=home, possible=(home,), policy=SLOW_RESTART))
        for vm, node, home in zip(hosts.vms, cluster.nodes, homes, strict=True)
    )
    return replace(hosts, vms=vms, nested=(cluster,))


@entry(comparable=True)
@option("--kills", 20, "Kills in each series.")
@option("--time-scale", 0.1, "1 is the timing of Windows Server.")
async def command(run: BenchRun, kills: int, time_scale: float) -> None:
    for nested in (3, 2):
        async with running(_lab(nested, time_scale), run.folder) as driver:
            cluster = LocalNestedDriver(driver.directory.nested_dir("GUESTS"))
            async with Observer(cluster) as observer:
                await healthy_status(observer)
                async with Probe((await cluster.addresses()).vms, PROBE_S, write=False) as probe:
                    for _ in range(kills):
                        (role,) = (await healthy_status(observer)).groups
                        phases = await timed_kill(cluster, observer, probe, NodeId(role.owner))
                        run.sample(f"{nested} guest nodes", **phases)
