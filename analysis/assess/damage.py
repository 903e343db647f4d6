"""Adds up what a sequence of faults has broken, so that a case can be assessed without simulating each fault."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.settings import CORE_GROUP
from model.links.carried import lost_links
from model.links.names import link_kind
from model.links.table import LinkKind, LinkRule
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, Fault, HideLun, KillProcess
from model.scenario.link_changes import cuts_of
from model.scenario.targets import BUS, WITNESS, TargetKind


class NeedsSimulation(Exception):
    """Only the full simulation can tell what a fault does, for example one that cuts a single host off its storage."""


def _changes_quorum(request: Submit) -> bool:
    """Return True if a request changes the quorum mode, or takes the witness offline with its group."""
    return isinstance(request.operation, op.SetQuorum) or request.operation == op.Offline(CORE_GROUP, "group")


@dataclass(slots=True)
class ClusterDamage:
    """What is broken in a cluster. Hosts are given by name.

    Attributes:
        cuts: The cut links between hosts, and from hosts to the witness.
        cut_paths, cut_networks: The storage paths and VM networks that each host has lost.
    """

    cluster: ClusterDefinition
    killed: set[str] = field(default_factory=set)
    witness_killed: bool = False
    array_killed: bool = False
    buses: set[str] = field(default_factory=set)
    masked_luns: set[int] = field(default_factory=set)
    full_volumes: set[str] = field(default_factory=set)
    cuts: list[CutLinks] = field(default_factory=list)
    cut_paths: dict[str, set[str]] = field(default_factory=dict)
    cut_networks: dict[str, set[str]] = field(default_factory=dict)
    quorum_changed: bool = False
    drains: bool = False

    def add(self, actions: Iterable[Action]) -> tuple[Action, ...]:
        """Record actions, and return the part of them that can affect quorum, for a cluster with one storage path.

        Raises NeedsSimulation for an action that no failure in the catalogue resembles.
        """
        found: list[Action] = []
        for action in actions:
            if isinstance(action, Submit):
                found += self._operation(action)
            elif isinstance(action, Fault):
                found += (kept for fault in action.parts(self.cluster) for kept in self._fault(fault))
            else:
                raise NeedsSimulation
        if self.drains and not self.all_buses_lost and not self._migrates_at_usual_speed():
            raise NeedsSimulation
        return tuple(dict.fromkeys(found))

    def _migrates_at_usual_speed(self) -> bool:
        """Return True if a network for live migration is left, and the lab file states no speed or limit for it."""
        settings = self.cluster.settings
        left = [settings.network(bus) for bus in settings.network_order().migration if bus not in self.buses]
        return bool(left) and not left[0].adapter.bytes_per_s and not left[0].migration_bytes_per_s

    def _operation(self, action: Submit) -> list[Action]:
        if _changes_quorum(action):
            self.quorum_changed = True
            return [action]
        match action.operation:
            case op.FillVolume():
                self.full_volumes.add(action.operation.volume)
            case op.Pause():
                self.drains = self.drains or action.operation.drain
            case op.Offline() | op.Online():
                pass
            case _:
                raise NeedsSimulation
        return []

    def _fault(self, fault: Fault) -> list[Fault]:
        match fault:
            case KillProcess(at_effect=0, lose_cache=False):
                return self._kill(fault)
            case HideLun():
                self.masked_luns.add(fault.lun)
                return [fault] if fault.lun == self.cluster.witness_lun else []
            case CutLinks():
                return self._cut(fault)
            case _:
                raise NeedsSimulation

    def _kill(self, fault: KillProcess) -> list[Fault]:
        match fault.target_kind:
            case TargetKind.NODE:
                self.killed.add(fault.target)
            case TargetKind.WITNESS:
                self.witness_killed = True
            case TargetKind.ARRAY:
                self.array_killed = True
            case TargetKind.BUS:
                return self._lose_bus(fault.target.removeprefix(BUS))
            case _:
                raise NeedsSimulation
        return [fault]

    def _cut(self, fault: CutLinks) -> list[Fault]:
        host = fault.target
        kinds = set(map(link_kind, fault.links))
        if kinds in ({LinkKind.ROUTE}, {LinkKind.WITNESS}):
            self.cuts.append(fault)
            return [fault]
        paths = fault.ends(LinkKind.ARRAY)
        if kinds == {LinkKind.ARRAY} and set(paths).issubset(self.cluster.paths):
            self.cut_paths.setdefault(host, set()).update(paths)
            return [] if self.paths_of(host) else [CutLinks.of(host, LinkKind.ARRAY, "A")]
        networks = fault.ends(LinkKind.NETWORK)
        if kinds == {LinkKind.NETWORK} and all(networks):
            self.cut_networks.setdefault(host, set()).update(networks)
            return []
        raise NeedsSimulation

    def _lose_bus(self, bus: str) -> list[Fault]:
        cluster = self.cluster
        if bus in cluster.address_buses:
            raise NeedsSimulation  # the resources' policies decide what becomes of the role
        self.buses.add(bus)
        found: list[Fault] = []
        for link in lost_links(cluster.cluster_networks, self.buses):
            if bus not in link.buses:
                continue
            if link.kind is not LinkKind.WITNESS:
                for node in cluster.nodes:
                    (cut,) = cuts_of(cluster, LinkRule(node.id, link.kind, (link.end,)))
                    found += self._fault(cut)
            elif cluster.file_witness is not None:  # no host reaches it, which is the same as if it had failed
                found += self._fault(KillProcess(WITNESS))
        if self.all_buses_lost:
            found += [KillProcess(BUS + enabled) for enabled in cluster.enabled_buses]
        return found

    def paths_of(self, host: str) -> list[str]:
        """Return the storage paths of a host that still work, in the order in which it tries them."""
        return [] if self.array_killed else [p for p in self.cluster.paths if p not in self.cut_paths.get(host, ())]

    @property
    def all_buses_lost(self) -> bool:
        """True if no heartbeat network is left."""
        return self.buses.issuperset(self.cluster.enabled_buses)

    @property
    def splits(self) -> bool:
        """True if some hosts that run may be unable to reach each other or the witness."""
        return bool(self.cuts) or self.all_buses_lost

    @property
    def witness_lost(self) -> bool:
        """True if the witness itself has failed."""
        lun = self.cluster.witness_lun
        return self.witness_killed if lun is None else self.array_killed or lun in self.masked_luns
