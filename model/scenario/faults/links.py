"""The faults of links. `model.links.names` reads their names, and `link_changes` applies them to a lab's table."""

from collections.abc import Iterator, Mapping
from typing import Annotated, Final, Self, TypeAlias, get_args

from model.cluster.definition import ClusterDefinition
from model.links.impairment import Impairment
from model.links.names import all_ends, link_kind, node_named, parse_link, require_link, without_docker_names
from model.links.table import NODE_LINKS, Direction, LinkKind, LinkRule
from model.links.units import read_bytes_per_s, read_delay_us, read_fraction, read_period_us
from model.operations.definition import Between, Cli, Ref, Spec, usage
from model.scenario.fault_domains import domains, find_domain, has_array, has_witness
from model.scenario.targets import is_domain, is_role
from model.values import replace

from .definition import (
    NO_ARRAY,
    Chance,
    Fault,
    FaultImpact,
    FaultLoss,
    TargetedFault,
    Weighted,
    hyphenated,
    member_names,
    worst_loss,
)
from .losses import loss_of_buses, loss_of_domain

DIRECTIONS: Final[tuple[Direction, ...]] = get_args(Direction)
SEVERE_DELAY_US: Final = 50_000
SEVERE_BYTES_PER_S: Final = 1 << 20
SEVERE_LOSS: Final = 0.1

WayField: TypeAlias = Annotated[
    Direction, Cli("--way"), "`out` drops what a node sends, and `in` drops what it receives."
]
NodeOrDomainField: TypeAlias = Annotated[
    str, Ref.NODE_OR_DOMAIN, "A node's name or id, site:NAME or rack:NAME (case-insensitive)."
]
LinksField: TypeAlias = Annotated[
    tuple[str, ...],
    Ref.LINK,
    Cli(metavar="[LINK...]"),
    "A node's bus[:NETWORK], adapter:NAME, route[:NODE], peers[:NODE], array[:PATH], network[:NAME] or witness; "
    "a site's site:NAME. Compose's names work too, such as heartbeat-a, bus-a and storage.",
]


class LinkFault(Fault):
    """A change of a lab's table of link faults."""

    IS_WATCHED = True

    def selected(self, cluster: ClusterDefinition) -> list[LinkRule]:
        """Return the links that it acts on, as cuts. Its nodes must be given by name. Raises Failure."""
        raise NotImplementedError


class NamedLinksFault(TargetedFault, LinkFault):
    """A fault of links that are named as in `hvc cut`. Without a target, it applies to every node."""

    target: Annotated[NodeOrDomainField, Cli(metavar="NODE...")]
    links: LinksField = ()

    @property
    def fits_nested_cluster(self) -> bool:
        return True

    def ends(self, *kinds: LinkKind) -> tuple[str, ...]:
        """Return the far ends that it names for links of these kinds. "" stands for all."""
        return tuple(link.partition(":")[2] for link in self.links if link_kind(link) in kinds)

    def nodes(self) -> tuple[str, ...]:
        return (*super().nodes(), *filter(None, self.ends(LinkKind.ROUTE, LinkKind.PEERS)))

    def renamed(self, names: Mapping[str, str]) -> Self:
        links = []
        for link in self.links:
            prefix, _, peer = link.partition(":")
            is_renamed = peer in names and link_kind(link) in (LinkKind.ROUTE, LinkKind.PEERS)
            links.append(f"{prefix}:{names[peer]}" if is_renamed else link)
        return replace(super().renamed(names), links=tuple(links))

    def selected(self, cluster: ClusterDefinition) -> list[LinkRule]:
        found: list[LinkRule] = []
        if is_domain(self.target):
            for part in CutLinks(self.target, self.links).parts(cluster):
                found += part.selected(cluster)
            return found
        nodes = [node_named(cluster, self.target)] if self.target else [node.id for node in cluster.nodes]
        for node in nodes:
            ends: dict[LinkKind, tuple[str, ...]] = {}
            for text in without_docker_names(cluster, self.links or [kind.value for kind in NODE_LINKS]):
                link = parse_link(cluster, node, text)
                ends[link.kind] = tuple(dict.fromkeys((*ends.get(link.kind, ()), *link.ends)))
            found += [LinkRule(node, kind, names, self._direction()) for kind, names in ends.items()]
        return found

    def require_links(self, cluster: ClusterDefinition) -> None:
        """Raise Failure unless each link exists at the target, or without a target at some node."""
        for text in self.links:
            selected = CutLinks(self.target, (text,)).selected(cluster)
            require_link(cluster, max(selected, key=lambda rule: len(rule.ends)))

    def repair(self) -> Fault | None:
        return HealLinks(self.target, self.links)

    def _direction(self) -> Direction:
        return "both"

    def _at_any_node(self, cluster: ClusterDefinition) -> Self:
        """Return the fault as it can be checked before it is known which nodes have the roles."""
        roles = dict.fromkeys(filter(is_role, self.nodes()), cluster.nodes[0].name)
        return replace(self.renamed(roles), target="")


class CutLinks(NamedLinksFault):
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

    direction: WayField = "both"

    NAME = "cut"
    CATEGORIES = {
        "cut-route": "cut a node off from the other nodes",
        "cut-peers": "block a node's calls to other nodes",
        "cut-bus": "cut a host from a cluster network",
        "cut-array": "cut a host or guest node from the array",
        "cut-witness": "cut a host from the file share or cloud witness",
        "cut-network": "cut a host from a VM network",
        "cut-site": "cut off a site or rack",
    }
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

    @classmethod
    def of(cls, node: str, kind: LinkKind, *ends: str, direction: Direction = "both") -> CutLinks:
        """Return the cut of a node's links to some far ends. No end, or "", stands for all links of that kind."""
        return cls(node, tuple(f"{kind.value}:{end}" if end else kind.value for end in ends or ("",)), direction)

    @property
    def category(self) -> str:
        kind = link_kind(self.links[0]) if self.links else None
        return hyphenated(self.NAME, "site" if kind is None else kind.value)

    @property
    def fits_nested_cluster(self) -> bool:
        return not self.ends(LinkKind.WITNESS, LinkKind.NETWORK)

    def _direction(self) -> Direction:
        return self.direction

    def parts(self, cluster: ClusterDefinition) -> tuple[CutLinks, ...]:
        """Return the cuts of nodes that separate a site or rack from everything else, or from the site in `links`."""
        return tuple(self._cuts_of_domain(cluster)) if is_domain(self.target) else (self,)

    def _cuts_of_domain(self, cluster: ClusterDefinition) -> Iterator[CutLinks]:
        here = find_domain(cluster, self.target)
        if self.links:
            there = find_domain(cluster, self.links[0])
            beyond = there.nodes
            is_witness_beyond = has_witness(cluster, there)
            is_array_beyond = has_array(cluster, there)
        else:
            beyond = tuple(node for node in cluster.nodes if node not in here.nodes)
            is_witness_beyond = cluster.file_witness is not None and not has_witness(cluster, here)
            is_array_beyond = here.site not in cluster.array_sites
        for node in here.nodes if beyond else ():
            yield CutLinks.of(node.name, LinkKind.ROUTE, *(peer.name for peer in beyond))
        for node in beyond if has_witness(cluster, here) else here.nodes if is_witness_beyond else ():
            yield CutLinks.of(node.name, LinkKind.WITNESS)
        for node in beyond if has_array(cluster, here) else here.nodes if is_array_beyond else ():
            yield from (CutLinks.of(node.name, LinkKind.ARRAY, path) for path in cluster.paths)

    def check_step(self, cluster: ClusterDefinition) -> None:
        if is_domain(self.target):
            return
        if not self.links:
            raise usage(f"no link of {self.target} was named", 'add links, such as "bus", "route" or "array"')
        for rule in self._at_any_node(cluster).selected(cluster):
            if rule.kind is LinkKind.WITNESS:
                require_link(cluster, rule)

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        if is_domain(self.target):
            return loss_of_domain(cluster, self.target)
        return worst_loss(self._loss_of(cluster, rule) for rule in self.selected(cluster))

    def _loss_of(self, cluster: ClusterDefinition, rule: LinkRule) -> FaultLoss:
        is_total = set(rule.ends) == set(all_ends(cluster, rule.node, rule.kind))
        match rule.kind:
            case LinkKind.BUS:
                return loss_of_buses(cluster, rule.ends, on_all_hosts=False)
            case LinkKind.ROUTE | LinkKind.PEERS if is_total:
                return FaultLoss(nodes=(self.target,))
            case LinkKind.ARRAY if is_total and len(member_names(cluster)) == 1:
                return FaultLoss(irreplaceable=NO_ARRAY)
            case LinkKind.NETWORK:
                return FaultLoss(FaultImpact.LASTING)
            case LinkKind.WITNESS:
                return FaultLoss(FaultImpact.NONE)
            case _:
                return FaultLoss()

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterator[Fault]:
        names = member_names(cluster)
        buses = [network.bus for network in cluster.cluster_networks if network.is_in_use]
        with_spare = [bus for bus in buses if (bus,) != cluster.enabled_buses]  # otherwise it is a cut of all routes
        for name in names:
            yield cls.of(name, LinkKind.ARRAY)
            if len(names) > 1:
                yield cls.of(name, LinkKind.ROUTE)
                yield from (cls.of(name, LinkKind.BUS, bus) for bus in with_spare)
        yield from (cls(name) for name, domain in domains(cluster).items() if domain.nodes)

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        cluster = chance.cluster
        nodes = [node.name for node in cluster.nodes]
        kinds = [
            (10, LinkKind.BUS, cluster.buses),
            (10, LinkKind.ARRAY, cluster.paths),
            (3, LinkKind.ROUTE, nodes),
            (3, LinkKind.PEERS, nodes),
        ]
        if cluster.file_witness is not None:
            kinds.append((6, LinkKind.WITNESS, ()))
        for weight, kind, ends in kinds:
            end = chance.choice(ends) if ends and chance.happens(0.4) else ""
            yield weight, cls.of(chance.node_or_role(), kind, end, direction=chance.choice(DIRECTIONS))
        if sites := list(domains(cluster)):
            yield 6, cls(chance.choice(sites))


class DegradeLinks(NamedLinksFault):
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
    CATEGORIES = {NAME: "make links of a host slow or lossy"}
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

    def _direction(self) -> Direction:
        return self.direction

    def check_step(self, cluster: ClusterDefinition) -> None:
        self.check()
        if not is_domain(self.target):
            self._at_any_node(cluster).require_links(cluster)

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        """Return a lasting outage if a request of a few round trips can be held up for seconds."""
        real = self.impairment(time_scale=cluster.properties.time_scale)
        is_slow = real.delay_us + real.jitter_us >= SEVERE_DELAY_US
        is_narrow = 0 < real.bytes_per_s <= SEVERE_BYTES_PER_S
        is_severe = is_slow or is_narrow or real.loss >= SEVERE_LOSS or real.max_bytes > 0
        return FaultLoss(FaultImpact.LASTING if is_severe else FaultImpact.NONE)

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterator[Fault]:
        names = member_names(cluster)
        for name in names:
            yield cls(name, ("array",), delay="300ms", jitter="100ms")  # at Windows Server's timing
            yield cls(name, ("network",), delay="300ms", jitter="100ms")
            if len(names) > 1:
                yield cls(name, ("bus",), loss="10%")

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        yield 4, cls("", ("array",), "out", delay=f"{chance.number(10, 4000)}ms")  # an overloaded array
        delay = f"{chance.number(1, 110)}ms"
        lossy = cls("", ("bus",), "in", delay=delay, jitter=delay, loss=f"{chance.number(0, 30)}%")
        yield 6, replace(lossy, duplicate=f"{chance.number(0, 30)}%")
        if chance.cluster.file_witness is not None:
            yield 4, cls("", ("witness",), "out", delay=f"{chance.number(10, 9000)}ms")


class HealLinks(NamedLinksFault):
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

    NAME = "heal"
    IS_REPAIR = True
    SPEC = Spec(
        "node",
        "heal",
        {"target": "HyperV-3"},
        usage=("hvc heal HyperV-1 bus:A", "hvc heal site:Paris site:Rome", "hvc heal --all"),
    )

    def parts(self, cluster: ClusterDefinition) -> tuple[HealLinks, ...]:
        """Return the heals of the nodes in a site or rack, and of other nodes' links to a witness or array there."""
        if not is_domain(self.target):
            return (self,)
        healed = [find_domain(cluster, name) for name in (self.target, *self.links)]
        links = ["witness"] if any(has_witness(cluster, domain) for domain in healed) else []
        links += ["array"] if any(has_array(cluster, domain) for domain in healed) else []
        found: list[HealLinks] = []
        for node in cluster.nodes:
            if any(node in domain.nodes for domain in healed):
                found.append(HealLinks(node.name))
            else:
                found += [HealLinks(node.name, (link,)) for link in links]
        return tuple(found)

    def selected(self, cluster: ClusterDefinition) -> list[LinkRule]:
        found: list[LinkRule] = []
        for part in self.parts(cluster):
            # `rules_after` heals the links between guests, whichever VMs they name.
            links = tuple(link for link in part.links if part.target or link != LinkKind.GUESTS.value)
            if links or not part.links:
                found += CutLinks(part.target, links).selected(cluster)
        return found

    def check_step(self, cluster: ClusterDefinition) -> None:
        if not is_domain(self.target):
            self._at_any_node(cluster).selected(cluster)

    def repair(self) -> None:
        return None


class PartitionNodes(LinkFault):
    """Separate some nodes from all others. The array and the witness stay reachable."""

    side: Annotated[tuple[str, ...], Ref.NODE, "The nodes on one side, by name or role."]

    NAME = "partition"

    @property
    def fits_nested_cluster(self) -> bool:
        return True

    def nodes(self) -> tuple[str, ...]:
        return self.side

    def renamed(self, names: Mapping[str, str]) -> Self:
        return replace(self, side=tuple(names.get(name, name) for name in self.side))

    def other_side(self, cluster: ClusterDefinition) -> tuple[str, ...]:
        """Return the nodes that it does not name."""
        return tuple(node.name for node in cluster.nodes if node.name not in self.side)

    def selected(self, cluster: ClusterDefinition) -> list[LinkRule]:
        others = self.other_side(cluster)
        found: list[LinkRule] = []
        for name in self.side if others else ():
            found += CutLinks.of(name, LinkKind.ROUTE, *others).selected(cluster)
        return found

    def repair(self) -> Fault:
        return HealLinks(links=(LinkKind.ROUTE.value,))

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(nodes=min(self.side, self.other_side(cluster), key=len))

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        names = [node.name for node in chance.cluster.nodes]
        if len(names) < 2:
            return
        for _ in range(chance.number(1, len(names))):
            names.remove(chance.choice(names))
        yield 12, cls(tuple(names))
