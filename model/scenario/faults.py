"""The faults of the simulator, process labs and container labs. Each is one frozen, typed and documented value.

A fault is defined like an operation (see `model.operations.definition`), but it is done to the cluster, not by it. Its
scenario step and reference come from the definition. If it has a `SPEC`, so do its `hvc` command, API route and client
method. `sim.faults.injector` handles it in the simulator, and `orchestrator.operate.faults.injection` in running labs.

In a step, a node is identified by name ("HyperV-1") or by role: "owner of D1", "leader", "a follower" or "holder of the
witness". `fault_domains` describes the faults of sites and racks.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Final, Literal, TypeAlias, get_args

from model.cluster.properties import MAX_CLOCK_DRIFT
from model.cluster.vocabulary import MAX_LUNS
from model.links.impairment import Impairment
from model.links.table import Direction
from model.links.units import read_bytes_per_s, read_delay_us, read_fraction, read_period_us
from model.operations.definition import ActionValue, Between, Cli, NodeName, Ref, Spec, VmName, usage

from .fault_fields import (
    EffectField,
    LinksField,
    NodeOrDomainField,
    PathField,
    ProcessField,
    ProcessOrDomainField,
    StepTarget,
    WayField,
)

WITNESS_LINK: Final = "witness"
ARRAY_LINKS: Final = "array"

DIRECTIONS: Final[tuple[Direction, ...]] = get_args(Direction)
StartOption: TypeAlias = Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"]


FAULTS: Final[dict[str, type[Fault]]] = {}
"""Every fault, by `NAME`."""


class Fault(ActionValue):
    """The base of all faults. A subclass that sets `NAME` is a fault."""

    TARGET: ClassVar[StepTarget | None] = None
    STEP_NOTE: ClassVar[str] = ""
    """For the reference: what the command accepts, but the step does not."""
    SIMULATED_ONLY: ClassVar[str] = ""
    """Why the fault cannot be injected into real processes, if it cannot."""
    IN_CAMPAIGNS: ClassVar[bool] = True
    """False if campaigns are not meant to cover it: other faults do, it needs an operator, or it is not simulated."""

    def __init_subclass__(cls) -> None:
        if "NAME" in vars(cls):
            FAULTS[cls.NAME] = cls

    @property
    def kind(self) -> type[Fault]:
        return type(self)

    @classmethod
    def needs_node(cls) -> bool:
        """Return True if the target in a step is exactly one node, unless it is a site or rack."""
        return cls.TARGET in (StepTarget.NODE, StepTarget.NAMED_NODE)

    def as_step(self) -> Fault:
        """Return the fault under which scenarios know this one. Raises Failure USAGE if they lack it."""
        return self


class TargetedFault(Fault):
    """A fault of one part of the lab, which by default is a node."""

    target: NodeName

    TARGET = StepTarget.NODE


def target_of(fault: Fault) -> str:
    """Return a fault's target, or "" if it has none."""
    return fault.target if isinstance(fault, TargetedFault) else ""


def side_of(fault: Fault) -> tuple[str, ...]:
    """Return the nodes that a fault names besides its target."""
    return fault.side if isinstance(fault, CutRoutes | CutPeers | PartitionNodes) else ()


def request_key(kind: type[ActionValue], name: str) -> str:
    """Return the key of a field in an API request. There, as in operations, a fault's target is `vm` or `name`."""
    if name != "target" or not issubclass(kind, Fault):
        return name
    return "vm" if kind.TARGET is StepTarget.VM else "name"


def interactive_faults() -> dict[str, type[Fault]]:
    """Return the faults that have a command and an API route, by `NAME`."""
    return {name: kind for name, kind in FAULTS.items() if hasattr(kind, "SPEC")}


# Processes


class KillProcess(TargetedFault):
    """Kill a process, site or rack (SIGKILL) to simulate a power failure.

    Killing a site kills its nodes. It also kills the witness if the witness is at that site, and the array if the
    array is at no other site.

    Raises:
        NOT_FOUND: The lab has no such process, site or rack.
        REFUSED: It is already dead.
    """

    target: ProcessOrDomainField

    NAME = "kill"
    SPEC = Spec(
        "process",
        "kill",
        {"target": "HyperV-3"},
        usage=("hvc kill HyperV-1", "hvc kill san", "hvc kill bus-A", "hvc kill site:Paris"),
    )


class StartProcess(TargetedFault):
    """Restart a dead process, site or rack.

    The result comes when the process accepts requests. For a node in quarantine, it says how to let the node join. A
    restarted array keeps its data, and keeps its reservations if the last registration set APTPL (persist through
    power loss).

    With forced quorum, the node's database becomes authoritative: changes that other nodes committed in its absence
    are lost, and all other nodes must join the cluster that this node forms. If they do not join automatically, start
    them with prevented quorum.

    Raises:
        NOT_FOUND: The lab has no such process, site or rack.
        REFUSED: It is not dead.
        USAGE: A `mode` was given for something other than a node.
        PORT_BUSY: Another program has taken its port.
    """

    target: ProcessOrDomainField
    mode: Annotated[
        StartOption,
        "How a node starts. `rejoin-empty` sets its saved state aside, `force-quorum` forms the cluster from its "
        "database alone, `prevent-quorum` only joins, and `ignore-persistent-state` leaves groups offline if it forms "
        "the cluster.",
    ] = "normal"

    NAME = "start"
    TARGET = StepTarget.NAMED_NODE
    STEP_NOTE = "A step does not take `rejoin-empty`; use `wipe` first."
    SPEC = Spec(
        "process",
        "start",
        {"target": "HyperV-3"},
        usage=("hvc start HyperV-1", "hvc start HyperV-1 --force-quorum     after losing a majority of the votes"),
    )

    def as_step(self) -> Fault:
        if self.mode == "normal":
            return self
        for kind in StartInMode.__subclasses__():
            if kind.mode == self.mode:
                return kind(self.target)
        raise usage(f"a step cannot start a node with {self.mode}", "use `wipe`, and then `start`")


class StartInMode(TargetedFault):
    """A `StartProcess` with a fixed mode, which campaigns count as a fault of its own."""

    mode: ClassVar[StartOption]
    TARGET = StepTarget.NAMED_NODE


class StartForced(StartInMode):
    """Start a node with forced quorum."""

    NAME = "start-forced"
    mode = "force-quorum"


class StartPrevented(StartInMode):
    """Start a node with prevented quorum: it can join a cluster but not form one."""

    NAME = "start-prevented"
    mode = "prevent-quorum"


class StartIgnoring(StartInMode):
    """Start a node. If it helps to form the cluster, all groups stay offline."""

    NAME = "start-ignoring"
    mode = "ignore-persistent-state"


class FreezeProcess(TargetedFault):
    """Freeze a process (SIGSTOP) to simulate a stalled machine.

    Raises:
        NOT_FOUND: The lab has no such process.
        REFUSED: The process is dead or already frozen.
    """

    target: ProcessField
    at_effect: Annotated[EffectField, Between(0, 1000)] = 0

    NAME = "freeze"
    SPEC = Spec("process", "freeze", {"target": "HyperV-3"}, step_only=("at_effect",))


class ThawProcess(TargetedFault):
    """Resume a frozen process (SIGCONT).

    Raises:
        NOT_FOUND: The lab has no such process.
        REFUSED: The process is not frozen.
    """

    target: ProcessField

    NAME = "thaw"
    TARGET = StepTarget.NAMED_NODE
    SPEC = Spec("process", "thaw", {"target": "HyperV-3"})


class CrashNode(TargetedFault):
    """Kill a node's process in the middle of its work."""

    at_effect: EffectField

    NAME = "crash"


class WipeNode(TargetedFault):
    """Erase the stored state of a dead node.

    When you start the node again, it joins as a new member.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is not dead, or belongs to a guest cluster.
    """

    NAME = "wipe"
    TARGET = StepTarget.NAMED_NODE
    SPEC = Spec("node", "wipe", {"target": "HyperV-3"})


class DriftClock(TargetedFault):
    """Change the rate of a node's clock."""

    fraction: Annotated[float, Between(-MAX_CLOCK_DRIFT / 2, MAX_CLOCK_DRIFT / 2), "How much faster the clock runs."]

    NAME = "drift"
    TARGET = StepTarget.NAMED_NODE
    SIMULATED_ONLY = "all processes of one machine share its clock"


# VMs and resources


class BreakVm(TargetedFault):
    """Inject a fault into a VM.

    The VM's policy determines how the cluster responds. A restart fixes most faults. Corruption and viruses are stored
    on the VM's disk, so they follow it to any node until you run `hvc checkpoint restore`.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM is not running, the fault is unknown, or the lab does not allow faults.
    """

    target: VmName
    fault: Annotated[
        str, "crash, hang, application, disk-full, os-corruption, app-corruption, virus or service:NAME."
    ] = "crash"

    NAME = "break-vm"
    TARGET = StepTarget.VM
    IN_CAMPAIGNS = False
    STEP_NOTE = "A step does not take `service:NAME`."
    SPEC = Spec(
        "group",
        "break vm",
        {"target": "D1"},
        usage=(
            "hvc break vm D1",
            "hvc break vm D1 --hang",
            "hvc break vm D1 --service spooler",
            "hvc break vm D1 --os-corruption",
        ),
    )

    def as_step(self) -> Fault:
        kinds = {kind.fault: kind for kind in FaultInVm.__subclasses__()}
        if self.fault not in kinds:
            raise usage(f"a step cannot inject the fault {self.fault!r}", f"use one of {', '.join(kinds)}")
        return kinds[self.fault](self.target)


class FaultInVm(TargetedFault):
    """A `BreakVm` with a fixed fault, which campaigns count as a fault of its own."""

    target: VmName

    fault: ClassVar[str]
    TARGET = StepTarget.VM


class CrashVm(FaultInVm):
    """Stop a VM as if its worker process had died."""

    NAME = "crash-vm"
    fault = "crash"


class HangVm(FaultInVm):
    """Hang a VM's guest: it stops serving requests and sending heartbeats."""

    NAME = "hang-vm"
    fault = "hang"


class CrashApp(FaultInVm):
    """Crash the application in a VM."""

    NAME = "crash-app"
    fault = "application"


class CorruptOs(FaultInVm):
    """Corrupt the operating system on a VM's disk: the VM crashes and cannot boot on any node."""

    NAME = "corrupt-os"
    fault = "os-corruption"


class CorruptApp(FaultInVm):
    """Corrupt the application on a VM's disk: the application fails after every start."""

    NAME = "corrupt-app"
    fault = "app-corruption"


class InfectVm(FaultInVm):
    """Infect a VM, so that it returns wrong replies and infects other VMs on its network."""

    NAME = "infect"
    fault = "virus"


class FillDisk(FaultInVm):
    """Fill the disk of a VM: it rejects further writes."""

    NAME = "fill-disk"
    fault = "disk-full"


class CrashResource(TargetedFault):
    """Make a resource fail silently."""

    target: Annotated[str, Ref.RESOURCE, "A resource of a role."]

    NAME = "crash-resource"
    TARGET = StepTarget.RESOURCE
    SIMULATED_ONLY = "real resources are the user's own scripts and applications"


class CrashMonitor(TargetedFault):
    """Kill a node's resource monitor."""

    NAME = "crash-monitor"


class HangMonitor(TargetedFault):
    """Hang every call to a node's resource monitor."""

    NAME = "hang-monitor"


class SlowTurnOff(TargetedFault):
    """Make a node slow to turn off its VMs."""

    delay_s: Annotated[float, Between(0, 60), "The delay in seconds. 0 ends the fault."]

    NAME = "slow-off"
    SIMULATED_ONLY = "a real node turns its VMs off immediately"


# Sets of VMs


class GuestFault(Fault):
    """A fault of several VMs at once, which tests the cluster that their guests form."""

    vms: Annotated[
        tuple[str, ...],
        Ref.GUESTS,
        Cli(metavar="VM..."),
        "A VM's name, `all`, `leader` or `minority`. In a lab with images, the words mean only VMs that have one. "
        "`minority` includes the leader. That is known from `hvc chaos --client`, or else from a floating address.",
    ]

    IN_CAMPAIGNS = False

    def _check_combination(self) -> None:
        if not self.vms:
            raise usage("no VM was named", "add VMs, or one of all, leader and minority")


class PauseGuests(GuestFault):
    """Pause VMs, as a hypervisor does during a backup or a slow migration.

    Frames for a paused guest are dropped. With time synchronization, its clock jumps when it resumes.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM is not running, or the cluster has no quorum.
    """

    NAME = "pause-guests"
    SPEC = Spec("group", "guests pause", {"vms": ["D1"]}, usage=("hvc guests pause db1", "hvc guests pause all"))


class ResumeGuests(GuestFault):
    """Resume those of the VMs that are paused.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: The cluster has no quorum.
    """

    NAME = "resume-guests"
    SPEC = Spec("group", "guests resume", {"vms": ["D1"]}, usage=("hvc guests resume all",))


class SplitGuests(GuestFault):
    """Partition the network between guests: the VMs no longer reach the other VMs that have an image.

    Clients and the array reach both sides. With `all`, every guest is alone. The split follows the VMs to other hosts,
    and ends when all links, or the links `guests`, are healed.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM has no image, there is no other guest, or the lab does not allow faults.
    """

    NAME = "split-guests"
    SPEC = Spec("group", "guests split", {"vms": ["db1"]}, usage=("hvc guests split db1 db2", "hvc heal all guests"))


class CutGuestPower(GuestFault):
    """Cut the power of VMs at the same moment, and start them again.

    What a guest has not written to its disk is lost. The hosts do not count this as a failure of the VMs.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM is not running, the cluster has no quorum, or the lab does not allow faults.
    """

    NAME = "power-cut"
    SPEC = Spec("group", "guests power-cut", {"vms": ["D1"]}, usage=("hvc guests power-cut all",))


class KillApplications(GuestFault):
    """Kill every process of the application in VMs (SIGKILL). It starts again after a second.

    The guest keeps its page cache. This needs an image from `hvc vhd build`, without --system.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM is not running, or has no such image.
    """

    NAME = "kill-app"
    SPEC = Spec("group", "guests kill-app", {"vms": ["db1"]}, usage=("hvc guests kill-app db1",))


# Links


class CutLinks(TargetedFault):
    """Cut a node's links, or cut off a site or rack.

    `bus` is the node's interface to a cluster network, by letter or name. `adapter` is all networks on one adapter,
    and `route` is all traffic with other nodes. `peers` is that traffic without the heartbeats, so the node stays a
    member that no other can call.

    A site or rack is cut off from everything else, unless one other site is given as the link. If the links are
    already cut, the message begins with "nothing changed".

    Raises:
        NOT_FOUND: The lab has no such node, site, rack, bus, path, network, peer or witness link.
        REFUSED: The lab does not allow faults.
        UNREACHABLE: A running node did not reply, or no container of a node runs.
        USAGE: A link is invalid, none was given for a node, or a `direction` was given for a site or rack.
    """

    target: Annotated[NodeOrDomainField, Cli(metavar="NODE...")]
    links: LinksField = ()
    direction: WayField = "both"

    NAME = "cut"
    TARGET = StepTarget.DOMAIN
    IN_CAMPAIGNS = False
    STEP_NOTE = "A step cuts only a site or rack, and takes no `direction`. For a node, see the `cut_` steps."
    SPEC = Spec(
        "node",
        "cut",
        {"target": "HyperV-3", "links": ["bus:A"]},
        usage=(
            "hvc cut HyperV-1 bus:A                one cluster network: nothing moves",
            "hvc cut HyperV-1 bus                  isolate the node: its VMs fail over",
            "hvc cut HyperV-1 route:HyperV-2       only these two lose each other",
            "hvc cut HyperV-1 array                VMs move, except those on a CSV",
            "hvc cut HyperV-1 HyperV-2 array       the same for two nodes",
            "hvc cut HyperV-1 network              clients reach no VM on that node",
            "hvc cut HyperV-1 network:Production   VMs on that network migrate away",
            "hvc cut site:Paris                    cut Paris off from everything else",
            "hvc cut site:Paris site:Rome          cut only the link between these sites",
        ),
    )


class DegradeLinks(TargetedFault):
    """Make links slow or lossy.

    The links are those of `hvc cut`; the node `all` means every node. Each direction gets the full amounts, so a delay
    counts twice in a round trip. Storage, migration and client connections resend what is lost, after 200 ms or more.
    The fault replaces an earlier one of the link, outlasts a node's restart, and ends with `hvc heal`.

    Raises:
        NOT_FOUND: The lab has no such node, site, rack or link.
        REFUSED: The lab does not allow faults.
        UNREACHABLE: A running node did not reply, or no container of a node runs.
        USAGE: A link or an amount is missing or invalid.
    """

    target: Annotated[NodeOrDomainField, Cli(metavar="NODE...")] = ""
    links: LinksField = ()
    direction: Annotated[WayField, "`out` affects what a node sends, and `in` what it receives."] = "both"
    delay: Annotated[str, Cli("--delay", "TIME"), "The added latency, such as 200ms."] = ""
    jitter: Annotated[str, Cli("--jitter", "TIME"), "The most by which the delay varies up or down."] = ""
    loss: Annotated[str, Cli("--loss", "PERCENT"), "The share of messages that is lost, such as 5%."] = ""
    duplicate: Annotated[str, Cli("--duplicate", "PERCENT"), "The share of datagrams that arrives twice."] = ""
    rate: Annotated[str, Cli("--rate", "RATE"), "The bandwidth of each link, such as 10Mbit or 2MiB/s."] = ""
    mtu: Annotated[int, Cli("--mtu", "BYTES"), Between(0, 8000), "Messages of more bytes are lost. 0 is no limit."] = 0
    duration: Annotated[str, Cli("--for", "TIME"), "When the fault ends, such as 30s. Default: when healed."] = ""
    every: Annotated[str, Cli("--every", "TIME"), "Repeat a fault that has a duration at this interval."] = ""

    NAME = "degrade"
    TARGET = StepTarget.NODE_OR_ALL
    STEP_NOTE = "A step omits `target` for all nodes. Its times follow the lab's time scale; a command's are real."
    SPEC = Spec(
        "node",
        "degrade",
        {"target": "HyperV-3", "links": ["bus:A"], "delay": "20ms"},
        usage=(
            "hvc degrade HyperV-1 array --delay 200ms --for 30s",
            "hvc degrade HyperV-1 bus --loss 100% --for 4s --every 6s",
            "hvc degrade site:Paris site:Rome --delay 20ms --rate 100Mbit",
        ),
    )

    def impairment(self, now: int = 0, time_scale: float = 1.0) -> Impairment:
        """Return the impairment that starts at `now`, in microseconds. Raises Failure USAGE."""
        return Impairment(
            delay_us=read_delay_us("delay", self.delay),
            jitter_us=read_delay_us("jitter", self.jitter),
            loss=read_fraction("loss", self.loss),
            duplication=read_fraction("duplicate", self.duplicate),
            bytes_per_s=read_bytes_per_s(self.rate),
            max_bytes=self.mtu,
            starts_us=now if self.duration else 0,
            lasts_us=read_period_us("duration", self.duration),
            every_us=read_period_us("every", self.every),
        ).scaled(time_scale)

    def _check_combination(self) -> None:
        if not self.links and ":" not in self.target:
            raise usage("no link was named", "add bus, route, peers, array, network or witness")
        self.impairment().check()


class HealLinks(TargetedFault):
    """Restore links that were cut or degraded.

    If no link is given, all links of the node, site or rack are restored. Healing all nodes also ends a split between
    guests, which is the link `guests`, and undoes what a killed `hvc chaos` or `hvc run --running` has left. It starts
    or thaws no other process. If there is nothing to restore, the message begins with "nothing changed".

    Raises:
        NOT_FOUND: The lab has no such node, site, rack, bus, path or network.
        REFUSED: The lab does not allow faults.
        UNREACHABLE: A running node did not reply, or no container of a node runs.
        USAGE: A link is invalid.
    """

    target: Annotated[NodeOrDomainField, Cli(metavar="[NODE...]")] = ""
    links: LinksField = ()

    NAME = "heal"
    TARGET = StepTarget.NODE_OR_ALL
    SPEC = Spec(
        "node",
        "heal",
        {"target": "HyperV-3"},
        usage=("hvc heal HyperV-1 bus:A", "hvc heal site:Paris site:Rome", "hvc heal --all"),
    )


class CutBuses(TargetedFault):
    """Cut a node from the cluster networks."""

    direction: WayField = "both"
    link: Annotated[str, Ref.BUS, "One cluster network, by letter or name. Default: all."] = ""

    NAME = "cut-buses"


class CutRoutes(TargetedFault):
    """Cut all traffic between a node and other nodes, on every network."""

    direction: WayField = "both"
    side: Annotated[tuple[str, ...], Ref.NODE, "The other nodes, by name or role. Default: all."] = ()

    NAME = "cut-routes"


class CutPeers(TargetedFault):
    """Block a node's calls to other nodes, as a firewall would. Its heartbeats still pass."""

    direction: WayField = "both"
    side: Annotated[tuple[str, ...], Ref.NODE, "The other nodes, by name or role. Default: all."] = ()

    NAME = "cut-peers"


class CutArray(TargetedFault):
    """Cut a node from the array."""

    direction: WayField = "both"
    link: PathField = ""

    NAME = "cut-array"


class CutWitness(TargetedFault):
    """Cut a node from a file share or cloud witness."""

    direction: WayField = "both"

    NAME = "cut-witness"


class CutNetwork(TargetedFault):
    """Disconnect a node from the VM networks."""

    link: Annotated[str, Ref.NETWORK, "One VM network. Default: all."] = ""

    NAME = "cut-network"


class HoldPath(TargetedFault, kw_only=True):
    """Deliver a node's commands to the array late, in their order."""

    direction: Annotated[Direction, "`both` also delays new logins."] = "both"
    link: PathField = ""
    delay_s: Annotated[float, Between(0.001, 600), "The delay in seconds."]

    NAME = "hold-path"
    SIMULATED_ONLY = "a stalled real connection is closed, and its queued data is lost"


class PartitionNodes(Fault):
    """Separate some nodes from all others. The array and the witness stay reachable."""

    side: Annotated[tuple[str, ...], Ref.NODE, "The nodes on one side, by name or role."]

    NAME = "partition"


# The buses, the array and the witness


class BusFault(TargetedFault):
    """A fault of a cluster network's broker."""

    target: Annotated[str, Ref.BUS, "The network, by letter or name."]

    TARGET = StepTarget.BUS


class KillBus(BusFault):
    """Kill a cluster network's broker, which stands for its switch."""

    NAME = "bus-kill"


class StartBus(BusFault):
    """Start a cluster network's broker."""

    NAME = "bus-start"


class KillArray(Fault):
    """Kill the array."""

    NAME = "san-kill"


class CrashArray(Fault):
    """Kill the array in the middle of its work, possibly during a write."""

    at_effect: EffectField

    NAME = "san-crash"


class CutArrayPower(Fault):
    """Cut the array's power: unflushed writes may be lost."""

    NAME = "san-power-loss"


class StartArray(Fault):
    """Start the array."""

    NAME = "san-start"


class HideLun(Fault):
    """Hide a volume, a disk or the disk witness from every node, until `repair`."""

    lun: Annotated[int, Between(0, MAX_LUNS - 1), "The number of its LUN."]

    NAME = "mask-lun"
    IN_CAMPAIGNS = False


class KillWitness(Fault):
    """Kill the process that hosts the file share or cloud witness."""

    NAME = "witness-kill"


class StartWitness(Fault):
    """Start the file share or cloud witness."""

    NAME = "witness-start"


# The whole lab


class KillAll(Fault):
    """Kill all nodes simultaneously."""

    NAME = "kill-all"
    IN_CAMPAIGNS = False


class StartAll(Fault):
    """Start all nodes."""

    NAME = "start-all"
    IN_CAMPAIGNS = False


class RepairAll(Fault):
    """Restore all links and processes, resume or readmit all nodes, and make all volumes clean, online and direct."""

    NAME = "repair"
    IN_CAMPAIGNS = False


class KillOrchestrator(Fault):
    """Kill the process that started the lab."""

    NAME = "orchestrator-kill"
    IN_CAMPAIGNS = False


LinkCut: TypeAlias = CutBuses | CutRoutes | CutPeers | CutArray | CutWitness | CutNetwork
"""A fault that cuts one kind of link at one node."""
LINK_CUTS: Final[tuple[type[Fault], ...]] = get_args(LinkCut)
FILE_WITNESS_FAULTS: Final = (KillWitness, StartWitness, CutWitness)
"""Faults that require a file share or cloud witness."""
LAB_WIDE_FAULTS: Final = frozenset({HealLinks, RepairAll, DegradeLinks})
"""When given without a target, these faults also affect the links of guest nodes."""
