"""Tests for the columns, states and output formats of `hvc get`."""

import json
from typing import Any

import pytest

from frontends.cli.terminal.output import FORMS, render
from model.cluster.core_groups import WITNESS, CoreResource
from model.cluster.definition import VolumeDefinition
from model.cluster.parameters import StoredParameter
from model.cluster.policy import AffinityRule, GroupSet, RuleKind
from model.cluster.properties import PROFILES, defaults
from model.cluster.settings import NodeSettings
from model.cluster.vocabulary import (
    INITIAL_ID,
    LunId,
    NodeId,
    NodeState,
    NodeStatus,
    PathName,
    ResourceState,
    ServiceState,
)
from model.status.view import (
    PathView,
    ResourceView,
)
from model.storage.scsi import Transport
from model.values import replace
from model.vms import vm_settings
from orchestrator.driver.driver import Address, Addresses, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.columns import Column, Row, state_name
from orchestrator.observe.documents.json_views import as_json
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.inventory import NOUNS
from tests.orchestrator.observe.routed_snapshots import HEALTHY, routes, with_routes
from tests.support.snapshots import answer, snapshot, table_rows, with_group, with_node

WHERE = Addresses(vms={"D1": Address("127.0.0.1", 32243)})


def rows(noun: str, seen: Snapshot = HEALTHY) -> list[Row]:
    return table_rows(noun, seen)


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
def test_default_columns_match_the_cmdlets(noun: str, columns: tuple[str, ...]) -> None:
    kind = NOUNS[noun]
    assert tuple(column.heading for column in kind.columns) == columns
    found = kind.rows(HEALTHY, WHERE)
    assert found
    for row in found:
        assert {column.key for column in kind.columns + kind.wide} <= set(row)
    for form in FORMS:
        assert "…" not in render(found, kind.columns, kind.wide, form)
    assert render(found, kind.columns, kind.wide, "table").splitlines()[0].split() == list(columns)


def test_node_rows_list_transports_and_redirected_paths() -> None:
    paths = PathView(PathName("A"), False, Transport.ISCSI), PathView(PathName("via-2"), True)
    reply = replace(answer(1, routes((2, 3), "A", "B")), paths=paths)
    assert [row["Transport"] for row in rows("node", snapshot(reply))] == [["iSCSI", "via-2"], [], []]


@pytest.mark.parametrize(
    ("state", "shown", "group"),
    [
        (ResourceState.OFFLINE, "Offline", "PartialOnline"),
        (ResourceState.ONLINE_PENDING, "OnlinePending", "Pending"),
        (ResourceState.FAILED, "Failed", "Failed"),
    ],
)
def test_core_rows_show_the_stored_states(state: ResourceState, shown: str, group: str) -> None:
    reply = answer(2, [])
    seen = snapshot(replace(reply, core=reply.core.with_resource(CoreResource(WITNESS, state=state))))
    assert [row["State"] for row in rows("resource-core", seen)] == ["Online", "Online", shown]
    assert NOUNS["resource"].rows(seen, WHERE)[-1] == NOUNS["resource-core"].rows(seen, WHERE)[-1]
    assert (rows("group-core", seen)[-1]["State"], rows("group-core", seen)[-1]["OwnerNode"]) == (group, "HyperV-2")


def test_states_use_windows_server_spelling() -> None:
    assert [state_name(state) for state in ("UP", "ONLINE_PENDING", "PARTIAL_ONLINE")] == [
        "Up",
        "OnlinePending",
        "PartialOnline",
    ]
    assert [row["State"] for row in rows("node")] == ["Up", "Up", "Up"]
    assert [row["State"] for row in rows("node", snapshot())] == ["Unknown"] * 3
    assert rows("group")[0]["OwnerNode"] == "HyperV-2"


def test_isolated_and_quarantined_nodes_show_their_status() -> None:
    reply = answer(1, routes((2, 3), "A", "B"), down=(2, 3))
    reply = with_node(with_node(reply, 2, status=NodeStatus.ISOLATED), 3, status=NodeStatus.QUARANTINED)
    reply = with_group(reply, unmonitored=True)
    assert [row["State"] for row in rows("node", snapshot(reply))] == ["Up", "Isolated", "Quarantined"]
    assert [row["State"] for row in rows("group", snapshot(reply))] == ["Unmonitored"]


def test_without_quorum_states_come_from_each_node() -> None:
    survivor, owner = (replace(answer(node, []), quorum=False, service=ServiceState.ISOLATED) for node in (1, 2))
    survivor = with_group(survivor, resources=(ResourceView("Cluster Disk 2", "Physical Disk", ResourceState.ONLINE),))
    assert [row["State"] for row in rows("node", snapshot(survivor))] == ["Isolated", "Down", "Down"]
    assert rows("group", snapshot(survivor))[0]["State"] == "Unknown"
    assert rows("resource", snapshot(survivor))[0]["State"] == "Unknown"
    assert rows("group", snapshot(survivor, replace(owner, runs=())))[0]["State"] == "Offline"
    assert rows("group", snapshot(survivor, owner))[0]["State"] == "Unmonitored"


@pytest.mark.parametrize(
    ("seen", "state"),
    [
        (HEALTHY, "Up"),
        (with_routes(("B",), ("A", "B"), ("A", "B")), "Up"),
        (snapshot(answer(1, routes((2,), "A")), HEALTHY.replies[NodeId(2)], HEALTHY.replies[NodeId(3)]), "Partitioned"),
        (with_routes(("B",), ("B",), ("B",)), "Down"),
        (snapshot(), "Unavailable"),
    ],
)
def test_network_state_follows_its_routes(seen: Snapshot, state: str) -> None:
    assert seen.network_state("A").value == state


def test_interface_without_heartbeats_has_failed() -> None:
    cut = with_routes(("B",), ("A", "B"), ("A", "B"))
    states = {str(row["Name"]): row["State"] for row in rows("networkinterface", cut)}
    assert states["HyperV-1 - Cluster Network A"] == "Failed"
    assert states["HyperV-1 - Cluster Network B"] == "Up"
    silent = rows("networkinterface", snapshot(answer(2, [])))
    assert [row["State"] for row in silent if row["Node"] == "HyperV-1"] == ["Unavailable", "Unavailable"]


def test_evicted_node_is_not_listed() -> None:
    replies = with_routes(("A", "B"), ("A", "B"), ()).replies.values()
    seen = snapshot(*(with_node(reply, 3, outside=True, state=NodeState.DOWN) for reply in replies))
    for noun in ("node", "networkinterface", "faultdomain"):
        assert not [row for row in rows(noun, seen) if "HyperV-3" in (row["Name"], row.get("Node"))], noun
    assert seen.network_state("A").value == "Up"


def test_network_state_of_a_single_node_follows_the_broker() -> None:
    alone = replace(
        snapshot(answer(2, [], down=(1, 3))),
        members=(LabMember("bus-A", ProcessRole.BUS, ProcessState.DEAD, NodeId(0)),),
    )
    assert alone.network_state("A").value == "Down"
    assert alone.network_state("B").value == "Up"


@pytest.mark.parametrize("profile", PROFILES)
def test_quorum_type_is_majority_from_2016(profile: str) -> None:
    modern = profile in PROFILES[PROFILES.index("ws2016") :]
    seen = replace(HEALTHY, definition=replace(HEALTHY.definition, properties=defaults(profile)))
    (row,) = rows("quorum", seen)
    assert row["QuorumType"] == ("Majority" if modern else "NodeAndDiskMajority")
    assert row["QuorumResource"] == "Cluster Disk 1"


def test_affinity_rules_come_from_the_running_cluster() -> None:
    reply = replace(answer(1, []), rules=(AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"), soft=True),))
    configured = (AffinityRule("of the file", RuleKind.SAME_NODE, ("D1", "D2")),)
    (rule,) = rows("affinityrule", replace(snapshot(reply), definition=replace(HEALTHY.definition, rules=configured)))
    assert (rule["Name"], rule["RuleType"], rule["SoftAntiAffinity"]) == ("apart", "DifferentNode", True)
    assert rule["Groups"] == ["D1", "D2"]
    assert rows("affinityrule") == []


def test_group_sets_and_sites_come_from_the_lab_file() -> None:
    known = HEALTHY.definition
    configured = replace(
        known,
        nodes=(*(replace(node, site="North") for node in known.nodes[:2]), known.nodes[2]),
        sets=(GroupSet("first", ("D1",)), GroupSet("second", ("D2",), after=("first",), trigger_delay=False)),
    )
    seen = replace(HEALTHY, definition=configured)
    assert [row["ProviderNames"] for row in rows("groupset", seen)] == [[], ["first"]]
    assert [row["StartupDelayTrigger"] for row in rows("groupset", seen)] == ["Delay", "Online"]
    site, *nodes = rows("faultdomain", seen)
    assert (site["Name"], site["ChildrenNames"]) == ("North", ["HyperV-1", "HyperV-2"])
    assert [row["ParentName"] for row in nodes] == ["North", "North", None]


@pytest.mark.conforms("fault-domains")
def test_fault_domains_list_their_parent_and_children() -> None:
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


def test_rows_render_as_table_json_yaml_and_names() -> None:
    some: list[Row] = [
        {
            "Name": "D1",
            "State": "yes",
            "Key": "0008",
            "Empty": None,
            "List": ["a: b"],
            "None": [],
            "Map": {"x": 1.5, "y": True},
        }
    ]
    name, state, listed, empty = (Column(key, key) for key in ("Name", "State", "List", "Empty"))
    assert render(some, (name, state), (), "table") == "Name State\n---- -----\nD1   yes"
    assert render(some, (name,), (listed, empty), "wide").splitlines()[2] == "D1   {a: b}"
    assert json.loads(render(some, (name,), (), "json")) == some
    assert render(some, (name,), (), "name") == "D1"
    assert render([], (name,), (), "yaml") == "[]"
    assert render(some, (name,), (), "yaml").splitlines() == [
        "- Name: D1",
        "  State: 'yes'",
        "  Key: '0008'",
        "  Empty: null",
        "  List:",
        "  - 'a: b'",
        "  None: []",
        "  Map:",
        "    x: 1.5",
        "    'y': true",
    ]


def with_definition(**changes: Any) -> Snapshot:
    return replace(HEALTHY, definition=replace(HEALTHY.definition, **changes))


def test_disks_are_listed_with_their_use() -> None:
    seen = with_definition(available_disks=(LunId(7),), volumes=(VolumeDefinition("Fast", LunId(8), "Volume1"),))
    assert [(row["Name"], row["Lun"], row["Use"]) for row in rows("disk", seen)] == [
        ("Cluster Disk 1", 1, "witness"),
        ("Cluster Disk 2", 2, "D1"),
        ("Cluster Disk 7", 7, "Available Storage"),
        ("Fast", 8, "shared volume"),
    ]


def test_devices_are_listed_by_the_ids_that_commands_take() -> None:
    vm = vm_settings.with_device(HEALTHY.definition.groups[0], "NetworkAdapter1")
    found = NOUNS["device"].rows(with_definition(groups=(vm,)), WHERE)
    assert [row["name"] for row in found] == ["HardDrive0", "DvdDrive0", "NetworkAdapter0", "NetworkAdapter1"]
    assert str(found[0]["path"]).endswith(".vhd")
    assert json.loads(render(found, (), (), "json")) == found


def test_switch_is_listed_for_the_hosts_that_have_it() -> None:
    first, *others = HEALTHY.definition.nodes
    seen = with_definition(nodes=(replace(first, missing_switches=("LAN",)), *others), initial_networks=("LAN",))
    assert [row["Node"] for row in rows("switch", seen) if row["Name"] == "LAN"] == [node.name for node in others]


def test_only_descriptions_and_parameters_that_are_set_are_listed() -> None:
    assert rows("description") == rows("parameter") == []
    of_former_disk = StoredParameter("EnableBlockCache", 0, LunId(9), INITIAL_ID)
    of_witness = replace(of_former_disk, lun=LunId(1))
    settings = replace(
        HEALTHY.definition.settings,
        nodes=(NodeSettings(NodeId(2), "spare"),),
        parameters=(StoredParameter("BlockCacheSize", 512), of_former_disk, of_witness),
    )
    seen = with_definition(settings=settings)
    assert rows("description", seen) == [{"Name": "HyperV-2", "Kind": "node", "Description": "spare"}]
    assert [(row["Disk"], row["Value"]) for row in rows("parameter", seen)] == [(None, 512), ("Cluster Disk 1", 0)]


@pytest.mark.parametrize("seen", [HEALTHY, snapshot(replace(answer(1, []), quorum=False))], ids=["quorum", "none"])
@pytest.mark.parametrize("noun", ["node", "group", "vhd"])
def test_json_rows_are_those_of_the_status(noun: str, seen: Snapshot) -> None:
    status: Row = as_json(seen, WHERE)
    assert NOUNS[noun].rows(seen, WHERE) == status[f"{noun}s"] != []
