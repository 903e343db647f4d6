"""The cluster database: command preconditions, serialization and determinism."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.definition import Role, VirtualDisk, make_volumes
from model.cluster.policy import Policy, Priority
from model.cluster.resources import ResourceDefinition
from model.cluster.vocabulary import (
    DrainStatus,
    Failback,
    FencingToken,
    GroupState,
    Incarnation,
    LunId,
    NodeId,
    ResourceState,
    StoreId,
)
from model.cluster.votes import Configuration
from model.formats.canonical_json import Malformed
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import (
    AssignGroup,
    AssignVolume,
    BeginMove,
    ChangeGroup,
    Command,
    Configure,
    EndDrain,
    FailNow,
    FormCluster,
    NodeDown,
    NodeUp,
    Noop,
    PauseNode,
    Preempt,
    ReportGroup,
    SetDesired,
    SetResourceDesired,
)
from node.core.interface.disk_commands import DropGroup
from tests.node.core.harness import cluster

ONE, TWO = NodeId(1), NodeId(2)


def up(node: int, incarnation: int = 1) -> NodeUp:
    return NodeUp(NodeId(node), Incarnation(incarnation), StoreId(node))


def assign(seen: int, owner: int = 1, group: str = "D1") -> AssignGroup:
    return AssignGroup(group, FencingToken(seen), NodeId(owner), "a test", (NodeId(owner),), "a rule", 0, 0)


def report(seen: int, state: GroupState) -> ReportGroup:
    return ReportGroup("D1", FencingToken(seen), state, "", "seen in a test")


def database(*commands: Command) -> Database:
    """Return a database of three nodes and two groups after `commands`, each of which must have an effect."""
    made = Database.created(cluster(3, vms=2))
    for command in commands:
        assert made.apply(command), command
    return made


def unchanged(made: Database, command: Command) -> bool:
    """Apply the command and return True if it had no effect."""
    before, version = made.encode(), made.version
    return not made.apply(command) and made.encode() == before and made.version == version


def test_new_cluster_has_all_nodes_down_and_groups_offline() -> None:
    made = database()
    assert not any(member.up for member in made.members.values())
    assert {group.state for group in made.groups.values()} == {GroupState.OFFLINE}
    assert {group.fencing_token for group in made.groups.values()} == {0}


def test_assignment_increments_fencing_token() -> None:
    made = database(up(1), assign(0))
    assert (made.groups["D1"].owner, made.groups["D1"].fencing_token) == (ONE, 1)
    assert made.groups["D1"].state is GroupState.PENDING


def test_assignment_with_wrong_fencing_token_is_ignored() -> None:
    """Of two competing or duplicate assignments, only one takes effect."""
    made = database(up(1), up(2), assign(0, 1))
    assert unchanged(made, assign(0, 2))
    assert unchanged(made, assign(2, 2))


@pytest.mark.parametrize("owner", [2, 9], ids=["down", "unknown"])
def test_assignment_to_non_member_is_ignored(owner: int) -> None:
    assert unchanged(database(up(1)), assign(0, owner))


def test_report_with_old_fencing_token_is_ignored() -> None:
    made = database(up(1), assign(0), assign(1))
    assert unchanged(made, report(1, GroupState.ONLINE))
    assert made.apply(report(2, GroupState.ONLINE))


def test_late_report_does_not_revive_failed_group() -> None:
    made = database(up(1), assign(0), report(1, GroupState.ONLINE), report(1, GroupState.FAILED))
    assert unchanged(made, report(1, GroupState.ONLINE))
    assert unchanged(made, report(1, GroupState.OFFLINE))


def test_node_up_with_same_or_older_incarnation_is_ignored() -> None:
    made = database(up(1, 5))
    assert unchanged(made, up(1, 5))
    assert unchanged(made, up(1, 4))
    assert made.is_member(ONE, Incarnation(5))
    assert not made.is_member(ONE, Incarnation(4))
    assert unchanged(made, NodeUp(NodeId(9), Incarnation(1), StoreId(1)))


def test_node_down_applies_only_to_its_incarnation() -> None:
    made = database(up(1, 5))
    assert unchanged(made, NodeDown(ONE, Incarnation(4), "late"))
    assert made.apply(NodeDown(ONE, Incarnation(5), "lost"))
    assert unchanged(made, NodeDown(ONE, Incarnation(5), "again"))


def test_groups_of_lost_node_go_offline_and_keep_fencing_token() -> None:
    made = database(up(1), assign(0), report(1, GroupState.ONLINE), NodeDown(ONE, Incarnation(1), "lost"))
    assert (made.groups["D1"].state, made.groups["D1"].fencing_token) == (GroupState.OFFLINE, 1)


@pytest.mark.conforms("form-and-join")
def test_forming_marks_nodes_down_and_groups_wait_for_last_owner() -> None:
    made = database(up(1), up(2), assign(0), report(1, GroupState.ONLINE), FormCluster("all were down"))
    assert not any(member.up for member in made.members.values())
    assert made.groups["D1"].waiting
    assert (made.groups["D1"].owner, made.groups["D1"].state) == (ONE, GroupState.OFFLINE)


def test_move_requires_current_token_running_group_and_other_target() -> None:
    made = database(up(1), up(2), assign(0))
    assert unchanged(made, BeginMove("D1", FencingToken(0), TWO, "late"))
    assert unchanged(made, BeginMove("D1", FencingToken(1), ONE, "to itself"))
    assert made.apply(BeginMove("D1", FencingToken(1), TWO, "an operator"))
    assert unchanged(database(), BeginMove("D1", FencingToken(0), TWO, "not online"))


def test_noop_and_configure_leave_database_unchanged() -> None:
    for command in (Noop(), Configure(Configuration((), False), "a test")):
        assert unchanged(database(), command)


nodes = st.integers(0, 4).map(NodeId)
fencing_tokens = st.integers(0, 4).map(FencingToken)
ROLE = (ResourceDefinition("name", "Network Name"), ResourceDefinition("web", "Generic Script", depends="[name]"))
groups = st.sampled_from(("D1", "D2", "D3", "nothing"))
incarnations = st.integers(0, 3).map(Incarnation)
commands: st.SearchStrategy[Command] = st.one_of(
    st.just(Noop()),
    st.builds(FormCluster, st.just("a test")),
    st.builds(NodeUp, nodes, incarnations, st.integers(1, 3).map(StoreId)),
    st.builds(NodeDown, nodes, incarnations, st.just("a test")),
    st.builds(
        AssignGroup,
        groups,
        fencing_tokens,
        nodes,
        st.just("why"),
        st.just((ONE,)),
        st.just("rule"),
        st.integers(0, 3),
        st.integers(0, 3),
    ),
    st.builds(BeginMove, groups, fencing_tokens, nodes, st.just("why")),
    st.builds(Preempt, groups, fencing_tokens, st.just("room")),
    st.builds(ReportGroup, groups, fencing_tokens, st.sampled_from(GroupState), st.just(""), st.just("")),
    st.builds(
        ReportGroup,
        groups,
        fencing_tokens,
        st.sampled_from(GroupState),
        st.just(""),
        st.just(""),
        st.integers(0, 3),
        st.just((("web", ResourceState.FAILED),)),
    ),
    st.builds(SetResourceDesired, groups, st.sampled_from(("web", "name", "nothing")), st.booleans()),
    st.builds(FailNow, groups, st.sampled_from(("web", "nothing"))),
    st.builds(SetDesired, groups, st.booleans()),
    st.builds(PauseNode, nodes, st.booleans(), st.booleans(), st.booleans(), st.sampled_from(Failback)),
    st.builds(ChangeGroup, groups, st.builds(Policy, st.sampled_from(Priority)), st.just((ONE,)), st.just(())),
    st.builds(EndDrain, nodes, st.sampled_from(DrainStatus), st.just("over")),
    st.builds(AssignVolume, st.sampled_from(("Volume1", "nothing")), st.integers(0, 3), nodes, st.just("why")),
)


@settings(max_examples=150, deadline=None)
@given(st.lists(commands, max_size=40), st.integers(0, 40))
@pytest.mark.conforms("database")
def test_same_log_gives_same_database_with_or_without_snapshot(log: list[Command], cut: int) -> None:
    """Raft's state machine safety requires byte-identical results."""
    made = cluster(3, vms=2)
    definition = replace(
        made,
        groups=(*made.groups, Role("D3", VirtualDisk(LunId(8)), resources=ROLE)),
        volumes=make_volumes(1, LunId(9)),
    )
    straight = Database.created(definition)
    resumed = Database.created(definition)
    for at, command in enumerate(log):
        if at == cut:
            resumed = Database.decode(resumed.encode())
        before = {name: group.fencing_token for name, group in straight.groups.items()}
        assert straight.apply(command) == resumed.apply(command)
        for name, group in straight.groups.items():
            step = group.fencing_token - before[name]
            assert step == (isinstance(command, AssignGroup) and command.group == name and step)
            assert step in (0, 1), "a fencing token must stay the same or increase by one"
            assert not group.runs or straight.members[group.owner].up, "a running group's owner must be up"
    assert straight.encode() == resumed.encode()
    assert Database.decode(straight.encode()).encode() == straight.encode()


def test_snapshot_keeps_the_move_number_of_a_removed_group() -> None:
    """A node that numbered the next move differently would ignore the handover at the end of that live migration."""
    first, second = (BeginMove(name, FencingToken(1), TWO, "a test") for name in ("D1", "D2"))
    straight = database(up(1), up(2), assign(0), assign(0, group="D2"), first, DropGroup("D1", FencingToken(0)))
    resumed = Database.decode(straight.encode())
    for replica in (straight, resumed):
        assert replica.apply(second)
        assert replica.groups["D2"].moves == 2


@given(st.binary(max_size=40))
def test_decode_raises_malformed_for_garbage(data: bytes) -> None:
    with pytest.raises(Malformed):
        Database.decode(data)
