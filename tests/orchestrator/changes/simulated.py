"""A lab in the simulator that takes edits of its file, with the planning and the operations of a real one."""

import asyncio
import ntpath
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import tomli_w

from model import operations as op
from model.changes.keys import HOSTS
from model.changes.version import LabVersion
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, initiator_name
from model.cluster.vm import VM_FIELDS
from model.cluster.vocabulary import LunId, NodeId
from model.errors import Exit, Failure
from model.lab import lab_file
from model.scenario.actions import Submit
from model.status.configuration import ClusterConfiguration
from model.status.lun_survey import LunSurvey
from model.values import replace
from model.vms.vm_settings import HARD_DRIVE
from node.core.database.bootstrap import founded
from orchestrator.changes.cluster_plan import ClusterPlan, begin, plan_cluster
from orchestrator.changes.planning import Planning
from orchestrator.changes.present_disks import DiskChoices
from orchestrator.changes.steps import CopyImage, EnlargeLun, PresentLuns, ProvideLun, Step
from orchestrator.driver.applied import AppliedLab, EditedLab
from orchestrator.images.disk_sizes import with_image_disks
from san.core import interface as array_io
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.world.machine import Machine
from tests.sim.lab import leader, wait

Document = dict[str, Any]


class SimulatedRehearsal:
    """A `LeaderCopy` that calls the leader's core."""

    def __init__(self, world: CheckedWorld) -> None:
        machine = leader(world)
        rehearsal = machine.core.rehearse(machine.clock())
        assert rehearsal is not None
        self.core = rehearsal

    async def configuration(self) -> ClusterConfiguration:
        return self.core.configuration()

    async def perform(self, operations: Sequence[op.Operation]) -> Failure | None:
        outcome = self.core.perform(operations)
        return None if outcome.ok else Failure(Exit.REFUSED, outcome.text, code=outcome.code)


def version_of(document: Document | str, folder: Path = Path()) -> LabVersion:
    text = document if isinstance(document, str) else tomli_w.dumps(document)
    file = str(folder / "lab.toml")
    return LabVersion.of(lab_file.parse(text, file), file)


def definition_of(version: LabVersion, cluster: str = HOSTS) -> ClusterDefinition:
    """Return the cluster that `hvc up --fresh` creates."""
    if cluster != HOSTS:
        return next(guest for guest in version.lab.nested if guest.name == cluster).definition("guests")
    return with_image_disks(version.lab).running_definition("sim")


class SimulatedLab:
    """One cluster of a lab. A guest cluster runs here without its hosts."""

    def __init__(
        self, document: Document | str, folder: Path = Path(), cluster: str = HOSTS, *, append_every_us: int = 2_000_000
    ) -> None:
        self._folder = folder
        self._cluster = cluster
        version = version_of(document, folder)
        self.applied = AppliedLab.created(version)
        self.initial = definition_of(version)
        self.world = CheckedWorld(definition_of(version, cluster), 1, append_every_us=append_every_us)
        self.world.lun_sizes = {lun.id: lun.blocks for lun in self._level(version).luns}
        self.injector = FaultInjector(self.world)
        self.notes: list[str] = []
        self.world.start()
        self.settle()

    def _level(self, version: LabVersion) -> Any:
        return next((guest for guest in version.lab.nested if guest.name == self._cluster), version.lab)

    def settle(self) -> None:
        """Run until the cluster is healthy."""
        for _ in range(120):
            wait(self.world, 2)
            if not self.world.checker.problems():
                return
        raise AssertionError(self.world.checker.problems())

    def configuration(self) -> ClusterConfiguration:
        return SimulatedRehearsal(self.world).core.configuration()

    def group(self, name: str) -> Role:
        return next(group for group in self.world.definition.groups if group.name == name)

    def compare(self, document: Document | str) -> EditedLab:
        return EditedLab.compare(self.applied, version_of(document, self._folder), self.initial)

    def plan(
        self, edited: EditedLab, erase: Collection[str] = (), answers: Collection[str] = ()
    ) -> tuple[ClusterPlan, ClusterConfiguration]:
        """Return the plan for an edit, and the result of its rehearsal."""
        array = self.world.array

        async def survey(lun: LunId) -> LunSurvey:
            return array.media[lun].survey()

        rehearsal = SimulatedRehearsal(self.world)
        planning = Planning(rehearsal, {lun: image.blocks for lun, image in array.images.items()}, survey)
        choices = DiskChoices.parse(erase, answers)
        plan = asyncio.run(
            plan_cluster(planning, self.applied, edited, choices, cluster=self._cluster, initial=self.world.initial)
        )
        return plan, rehearsal.core.configuration()

    def _begin(self, edited: EditedLab, erase: Collection[str] = (), answers: Collection[str] = ()) -> ClusterPlan:
        plan, _ = self.plan(edited, erase, answers)
        self.applied = begin(self.applied, edited, [plan], self.initial)
        return plan

    def apply(
        self,
        document: Document | str,
        erase: Collection[str] = (),
        answers: Collection[str] = (),
        *,
        stop_after: int | None = None,
    ) -> list[str]:
        """Apply a lab file, and return the steps. With `stop_after`, the edit is interrupted after that many."""
        edited = self.compare(document)
        taken: list[str] = []
        self.notes = []
        is_complete = False
        while not is_complete:
            plan = self._begin(edited, erase, answers)
            self.notes += plan.notes
            is_complete = True
            for step in plan.steps:
                if len(taken) == stop_after:
                    break
                self._take(step)
                taken.append(step.text)
                if step.reveals_disks:
                    is_complete = False
                    break
            self.settle()
            if len(taken) == stop_after:
                return taken
        assert self._begin(edited).differences == [], taken
        self.applied = self.applied.finished(edited.version, self.initial)
        return taken

    def _take(self, step: Step) -> None:
        world, action = self.world, step.action
        match action:
            case ProvideLun() if action.lun not in world.array.images:
                world.array.create_lun(action.lun, action.blocks)
            case EnlargeLun():
                world.array.feed(array_io.ResizeLun(0, action.lun, action.blocks))
            case PresentLuns():
                for lun in world.array.images:
                    world.array.feed(array_io.Unmask(0, lun, initiator_name(action.host)))
            case op.Operation():
                self.perform(action)
            case CopyImage(dvd_path=""):  # the simulator's guests need no image
                self.applied = self.applied.with_copied_image(action.vm)
            case _:  # the LUN exists, or an ISO is copied
                pass
        if isinstance(action, op.AddHost):
            self._start_host(action.name, NodeId(action.node_id))
        elif isinstance(action, op.RemoveHost):
            for machine in world.machines.values():
                if machine.name == action.name and machine.alive:
                    machine.kill()
        elif isinstance(action, op.AddNode | op.SetQuorum):
            wait(world, 20)  # `hvc up` waits for the node or the witness

    def perform(self, operation: op.Operation) -> None:
        """Perform an operation, as an operator would, and wait for its result."""
        self.injector.inject(Submit(operation, retry=True))
        while (reply := self.injector.last_reply()) is None:
            wait(self.world, 0.2)
        assert reply.code == "ok", f"{operation}: {reply.text}"
        while isinstance(operation, op.MoveStorage) and leader(self.world).core.replica.get().virtual.open_orders():
            wait(self.world, 0.2)

    def _start_host(self, name: str, node: NodeId) -> None:
        world = self.world
        world.initial = replace(world.initial, nodes=(*world.initial.nodes, NodeDefinition(node, name, outside=True)))
        machine = world.machines[node] = Machine(world, node, founded(world.initial, node))
        machine.wipe()
        machine.start()


def comparable(cluster: ClusterDefinition, *, uses_witness: bool = True) -> Document:
    """Return a cluster's configuration without its ids, addresses, placement, kept disks and wiring."""
    witness = cluster.witness if uses_witness else None
    networks = {
        network.name: (network.role, network.metric, network.live_migration, network.migration_rank)
        for network in cluster.cluster_networks
    }
    return {
        "properties": cluster.properties,
        "preferred_site": cluster.preferred_site,
        "witness": witness and (witness.lun, witness.kind, cluster.settings.share_path),
        "nodes": {node.name: replace(node, id=NodeId(0)) for node in cluster.nodes},
        "volumes": {volume.name: (volume.lun, volume.blocks) for volume in cluster.volumes},
        "groups": {group.name: _group(cluster, group) for group in cluster.groups},
        "rules": {rule.name: replace(rule, groups=tuple(sorted(rule.groups))) for rule in cluster.rules},
        "sets": {
            found.name: (sorted(found.groups), sorted(found.after), found.startup_delay_ms, found.trigger_delay)
            for found in cluster.sets
        },
        "networks": networks,
    }


def _group(cluster: ClusterDefinition, group: Role) -> Document:
    def names(nodes: Sequence[NodeId]) -> list[str]:
        return [cluster.node_name(node) for node in nodes]

    disks = []
    for disk in group.disks:
        name = ntpath.basename(disk.file_of(group.name)) if disk.drive.startswith(HARD_DRIVE) else disk.drive
        on_volume = disk.extent is not None and disk.drive.startswith(HARD_DRIVE)
        disks.append((name, disk.lun, on_volume and (disk.blocks, disk.dynamic)))
    return {
        **{key: getattr(group.vm, key) for key in (*VM_FIELDS, "image", "setup")},
        "ports": sorted(group.vm.ports),
        "generation": dict(group.vm.stored).get("Generation", 1),
        "iso_hosts": sorted(names(group.vm.iso_hosts)),
        "preferred": names(group.preferred),
        "possible": sorted(names(group.possible)),
        "clustered": group.clustered,
        "policy": group.policy,
        "resiliency_period_ms": group.resiliency_period_ms,
        "resources": sorted(group.resources, key=lambda resource: resource.name),
        "disks": sorted(disks),
    }
