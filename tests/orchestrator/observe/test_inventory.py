"""`hvc get`: columns and states as the product prints them, in every form."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from frontends.cli.terminal.output import FORMS, render
from hvcluster.v1 import node_pb2
from model.cluster.policy import AffinityRule, GroupSet, RuleKind
from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import Address, Addresses, Member
from orchestrator.driver.state import Life, Role
from orchestrator.observe.inventory import NOUNS, Row, network_state, state_name
from orchestrator.observe.snapshot import Snapshot
from tests.frontends.cli.test_tables import answer, snapshot

WHERE = Addresses(vms={"D1": Address("127.0.0.1", 32243)})


def routes(peers: tuple[int, ...], *buses: str) -> list[tuple[str, int, bool]]:
    """Routes that are up."""
    return [(bus, peer, True) for bus in buses for peer in peers]


def look(one: tuple[str, ...], two: tuple[str, ...], three: tuple[str, ...]) -> Snapshot:
    """Three nodes that hear each other on these buses."""
    return snapshot(answer(1, routes((2, 3), *one)), answer(2, routes((1, 3), *two)), answer(3, routes((1, 2), *three)))


HEALTHY = look(("A", "B"), ("A", "B"), ("A", "B"))


def rows(noun: str, seen: Snapshot = HEALTHY) -> list[Row]:
    """What is listed."""
    return NOUNS[noun].rows(seen, WHERE)


@pytest.mark.parametrize(
    ("noun", "columns"),
    [
        ("node", ("Name", "ID", "State")),
        ("group", ("Name", "OwnerNode", "State")),
        ("resource", ("Name", "State", "OwnerGroup", "ResourceType")),
        ("network", ("Name", "State")),
        ("networkinterface", ("Name", "Node", "Network", "State")),
        ("quorum", ("Cluster", "QuorumResource", "QuorumType")),
        ("faultdomain", ("Name", "Type", "ParentName", "ChildrenNames")),
        ("cluster", ("Name",)),
    ],
)
def test_columns_are_those_of_the_product(noun: str, columns: tuple[str, ...]) -> None:
    """Default columns of the cmdlets, in their order; a wide table adds ours behind them."""
    kind = NOUNS[noun]
    assert kind.columns == columns
    found = rows(noun)
    assert found
    for row in found:
        assert set(kind.columns) | set(kind.wide) <= set(row)
    for form in FORMS:
        assert "…" not in render(found, kind.columns, kind.wide, form)
    assert render(found, kind.columns, kind.wide, "table").splitlines()[0].split() == list(columns)


def test_a_wide_table_of_nodes_tells_what_carries_their_paths() -> None:
    """A path through another node is called by its own name."""
    said = answer(1, routes((2, 3), "A", "B"))
    said.paths.extend([
        node_pb2.PathRow(name="A", up=False, transport="iscsi"), node_pb2.PathRow(name="via-2", up=True),
    ])  # fmt: skip
    assert [row["Transport"] for row in rows("node", snapshot(said))] == [["iSCSI", "via-2"], [], []]


def test_states_are_spelled_as_the_product_does() -> None:
    """`ONLINE_PENDING` is OnlinePending; a node nobody knows is Unknown."""
    assert [state_name(state) for state in ("UP", "ONLINE_PENDING", "PARTIAL_ONLINE")] == [
        "Up",
        "OnlinePending",
        "PartialOnline",
    ]
    assert [row["State"] for row in rows("node")] == ["Up", "Up", "Up"]
    assert [row["State"] for row in rows("node", snapshot())] == ["Unknown"] * 3
    assert rows("group")[0]["OwnerNode"] == "HyperV-2"


def test_nodes_that_are_waited_for_or_kept_out_are_called_so() -> None:
    """Isolated and Quarantined tell more than Down, and the VMs of an isolated node are Unmonitored."""
    said = answer(1, routes((2, 3), "A", "B"), down=(2, 3))
    said.nodes[1].status, said.nodes[2].status, said.groups[0].unmonitored = "ISOLATED", "QUARANTINED", True
    assert [row["State"] for row in rows("node", snapshot(said))] == ["Up", "Isolated", "Quarantined"]
    assert [row["State"] for row in rows("group", snapshot(said))] == ["Unmonitored"]


def test_without_quorum_nobody_is_up_and_owners_tell_of_their_groups() -> None:
    """What was known last is old: a silent node is Down, and whether its group runs is Unknown."""
    survivor = answer(1, [])
    survivor.quorum, survivor.service = False, "ISOLATED"
    survivor.groups[0].resources.add(name="Cluster Disk 2", state="ONLINE")
    assert [row["State"] for row in rows("node", snapshot(survivor))] == ["Isolated", "Down", "Down"]
    assert rows("group", snapshot(survivor))[0]["State"] == "Unknown"
    assert rows("resource", snapshot(survivor))[0]["State"] == "Unknown"
    owner = answer(2, [])
    owner.quorum, owner.service = False, "ISOLATED"
    assert rows("group", snapshot(survivor, owner))[0]["State"] == "Offline"
    owner.vms.add(group="D1")
    assert rows("group", snapshot(survivor, owner))[0]["State"] == "Unmonitored"


@pytest.mark.parametrize(
    ("seen", "state"),
    [
        (HEALTHY, "Up"),
        (look(("B",), ("A", "B"), ("A", "B")), "Partitioned"),
        (look(("B",), ("B",), ("B",)), "Down"),
        (snapshot(), "Unavailable"),
    ],
)
def test_a_network_is_as_its_routes_are(seen: Snapshot, state: str) -> None:
    """Up, Partitioned, Down, Unavailable: from what the nodes hear of each other on it."""
    assert network_state(seen, "A") == state


def test_an_interface_that_hears_nobody_is_unreachable() -> None:
    """Of a node that is cut from one bus, that interface alone is not Up; of a silent node both are Unavailable."""
    cut = look(("B",), ("A", "B"), ("A", "B"))
    states = {str(row["Name"]): row["State"] for row in rows("networkinterface", cut)}
    assert states["HyperV-1 - Cluster Network A"] == "Unreachable"
    assert states["HyperV-1 - Cluster Network B"] == "Up"
    silent = rows("networkinterface", snapshot(answer(2, [])))
    assert [row["State"] for row in silent if row["Node"] == "HyperV-1"] == ["Unavailable", "Unavailable"]


def test_a_node_that_was_evicted_is_in_no_list() -> None:
    """The product lists members; its machine is for `hvc status` to show."""
    seen = look(("A", "B"), ("A", "B"), ())
    for said in seen.replies.values():
        said.nodes[2].outside, said.nodes[2].state = True, "DOWN"
    for noun in ("node", "networkinterface", "faultdomain"):
        assert not [row for row in rows(noun, seen) if "HyperV-3" in (row["Name"], row.get("Node"))], noun
    assert network_state(seen, "A") == "Up"


def test_a_network_of_a_single_node_is_as_its_broker_lives() -> None:
    """Where no route should be, the broker alone tells."""
    alone = replace(snapshot(answer(2, [], down=(1, 3))), members=(Member("bus-A", Role.BUS, Life.DEAD, NodeId(0)),))
    assert network_state(alone, "A") == "Down"
    assert network_state(alone, "B") == "Up"


@pytest.mark.parametrize("profile", PROFILES)
def test_the_quorum_type_is_named_as_the_version_names_it(profile: str) -> None:
    """From 2016 on every majority is `Majority`."""
    modern = profile in PROFILES[PROFILES.index("ws2016") :]
    seen = replace(HEALTHY, definition=replace(HEALTHY.definition, properties=defaults(profile)))
    (row,) = rows("quorum", seen)
    assert row["QuorumType"] == ("Majority" if modern else "NodeAndDiskMajority")
    assert row["QuorumResource"] == "Cluster Disk 1"


def test_rules_are_those_of_the_running_cluster() -> None:
    """Get-ClusterAffinityRule: what operators have made of them, and not what the lab file wished for."""
    said = answer(1, routes((2, 3), "A", "B"))
    said.rules.add(name="apart", kind="different-node", groups=["D1", "D2"], soft=True)
    wished = (AffinityRule("of the file", RuleKind.SAME_NODE, ("D1", "D2")),)
    (rule,) = rows("affinityrule", replace(snapshot(said), definition=replace(HEALTHY.definition, rules=wished)))
    assert (rule["Name"], rule["RuleType"], rule["SoftAntiAffinity"]) == ("apart", "DifferentNode", True)
    assert rule["Groups"] == ["D1", "D2"]
    assert rows("affinityrule") == []


def test_sets_and_sites_are_those_of_the_definition() -> None:
    """Get-ClusterGroupSet, Get-ClusterFaultDomain: what the lab file wished for."""
    known = HEALTHY.definition
    wished = replace(
        known,
        nodes=(*(replace(node, site="North") for node in known.nodes[:2]), known.nodes[2]),
        sets=(GroupSet("first", ("D1",)), GroupSet("second", ("D2",), after=("first",), trigger_delay=False)),
    )
    seen = replace(HEALTHY, definition=wished)
    assert [row["ProviderNames"] for row in rows("groupset", seen)] == [[], ["first"]]
    assert [row["StartupDelayTrigger"] for row in rows("groupset", seen)] == ["Delay", "Online"]
    site, *nodes = rows("faultdomain", seen)
    assert (site["Name"], site["ChildrenNames"]) == ("North", ["HyperV-1", "HyperV-2"])
    assert [row["ParentName"] for row in nodes] == ["North", "North", None]


@pytest.mark.conforms("fault-domains")
def test_racks_and_chassis_lie_within_sites() -> None:
    """Get-ClusterFaultDomain: each level names the one around it and what is in it; names may repeat elsewhere."""
    known = HEALTHY.definition
    places = (("North", "R1", "C1"), ("North", "R1", ""), ("South", "R1", ""))
    nodes = tuple(
        replace(node, site=site, rack=rack, chassis=chassis)
        for node, (site, rack, chassis) in zip(known.nodes, places, strict=True)
    )
    seen = replace(HEALTHY, definition=replace(known, nodes=nodes))
    keys = ("Type", "Name", "ParentName", "ChildrenNames")
    assert [tuple(row[key] for key in keys) for row in rows("faultdomain", seen)] == [
        ("Site", "North", None, ["R1"]),
        ("Site", "South", None, ["R1"]),
        ("Rack", "R1", "North", ["C1", "HyperV-2"]),
        ("Rack", "R1", "South", ["HyperV-3"]),
        ("Chassis", "C1", "R1", ["HyperV-1"]),
        ("Node", "HyperV-1", "C1", []),
        ("Node", "HyperV-2", "R1", []),
        ("Node", "HyperV-3", "R1", []),
    ]  # fmt: skip


def test_forms() -> None:
    """The same rows as a table with dashes, as JSON, as YAML whose texts cannot be misread, as names."""
    some: list[Row] = [
        {
            "Name": "D1",
            "State": "yes",
            "Key": "0001",
            "Empty": None,
            "List": ["a: b"],
            "None": [],
            "Map": {"x": 1.5, "y": True},
        }
    ]
    assert render(some, ("Name", "State"), (), "table") == "Name State\n---- -----\nD1   yes"
    assert render(some, ("Name",), ("List", "Empty"), "wide").splitlines()[2] == "D1   {a: b}"
    assert json.loads(render(some, ("Name",), (), "json")) == some
    assert render(some, ("Name",), (), "name") == "D1"
    assert render([], ("Name",), (), "yaml") == "[]"
    assert render(some, ("Name",), (), "yaml").splitlines() == [
        "- Name: D1",
        '  State: "yes"',
        '  Key: "0001"',
        "  Empty: null",
        "  List:",
        '    - "a: b"',
        "  None: []",
        "  Map:",
        "    x: 1.5",
        "    y: true",
    ]
