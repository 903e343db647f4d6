"""Assembles a simulated lab from its machines, networks, array, witness and clients."""

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S, NodeId
from node.core.database.bootstrap import founded

from .array import SimArray
from .interface import Watcher
from .link_table import SimulatedLinkTable
from .machine import Machine
from .network import SimulatedNetwork
from .vm import Clients, Datacenter
from .witness_file import SimShare


class World(Datacenter):
    """A complete lab. Nothing runs until `start` is called."""

    def __init__(
        self,
        definition: ClusterDefinition,
        seed: int,
        *,
        append_every_us: int = 5 * US_PER_S,
    ) -> None:
        super().__init__(definition, seed)
        self.machines: dict[NodeId, Machine] = {}
        self.hosts = self.machines
        self.not_yet_started: set[str] = set()
        self.watcher = self.watch()
        self.network = SimulatedNetwork(self, self.machines)
        self.array = SimArray(self)
        self.share = SimShare(self)
        for node in definition.nodes:
            self.machines[node.id] = Machine(self, node.id, founded(definition, node.id, images_written=True))
        self.link_table = SimulatedLinkTable(self)
        self.clients = Clients(self, append_every_us)

    def watch(self) -> Watcher:
        """Create the watcher. `sim.checkers.lab.Lab` overrides this to attach the checkers."""
        return Watcher()

    def start(self) -> None:
        """Start the array, then each node within the next 100 ms."""
        self.array.start()
        for machine in self.machines.values():
            self.not_yet_started.add(machine.name)
            self.after(self.random.randrange(100_000), self.start_now, machine)
        self.clients.start()

    def start_now(self, machine: Machine) -> None:
        """Start a node for the first time, unless that has happened."""
        if machine.name in self.not_yet_started:
            self.not_yet_started.remove(machine.name)
            machine.start()
