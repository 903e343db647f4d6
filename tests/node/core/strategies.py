"""Hypothesis strategies for the commands, messages, SCSI results and requests that a node core can receive.

Most numbers come from small ranges, so that values often refer to the same node, group or fencing token.
"""

from typing import Any

from hypothesis import strategies as st

from model import operations as op
from model.cluster.core_groups import CoreGroups
from model.cluster.definition import NodeDefinition, Role
from model.cluster.policy import AffinityRule, GroupSet, Policy, Priority, RestartAction, RuleKind
from model.cluster.properties import CHANGEABLE
from model.cluster.resources import ResourceDefinition, ResourcePolicy
from model.cluster.settings import ClusterSettings, GroupSettings
from model.cluster.vocabulary import (
    DrainStatus,
    Failback,
    FencingToken,
    GroupState,
    Incarnation,
    LunId,
    MigrationState,
    MoveKind,
    NodeId,
    PathName,
    ResourceState,
    StoreId,
)
from model.cluster.votes import Configuration, Voter
from model.operations.definition import Field
from model.storage.journal import Tail
from model.storage.scsi import (
    Capacity,
    FullStatus,
    Keys,
    Nexus,
    Registration,
    Reservation,
    ReservationType,
    Result,
    Sense,
    SenseKey,
    Status,
)
from node.core.interface import commands as cmd
from node.core.interface import messages as msg
from node.core.interface.messages import MemoryImage
from node.core.interface.requests import DrainEnds, Outcome, RecordRequest, Request
from node.core.interface.saved_state import RaftSnapshot, SavedState

numbers = st.integers(0, 12) | st.integers(0, 2**63 - 1)
nodes = st.integers(0, 6).map(NodeId)
stores = st.integers(0, 9).map(StoreId) | st.integers(0, 2**63 - 1).map(StoreId)
incarnations = st.integers(0, 4).map(Incarnation) | numbers.map(Incarnation)
fencing_tokens = st.integers(0, 4).map(FencingToken) | st.integers(0, 2**32 - 1).map(FencingToken)
texts = st.sampled_from(("", "D1", "D2", "ONLINE", "OFFLINE", "FAILED", "leave", "ok")) | st.text(max_size=8)
luns = st.integers(0, 255).map(LunId)

configurations = st.builds(
    lambda voters, witness: Configuration(tuple(sorted({v.node: v for v in voters}.values())), witness),
    st.lists(st.builds(Voter, nodes, stores), max_size=4),
    st.booleans(),
)
windows = st.sampled_from((None, (-1, -1), (1, 4), (22, 3)))
policies = st.builds(
    lambda priority, action, threshold, period_ms, delay_ms, window, classes, locked: Policy(
        priority, action, threshold, period_ms, delay_ms, window is not None,
        (window or (-1, -1))[0], (window or (-1, -1))[1], tuple(sorted(classes)), locked,
    ),
    st.sampled_from(Priority),
    st.sampled_from(RestartAction),
    st.integers(0, 3),
    st.integers(1_000, 900_000),
    st.integers(0, 1_000),
    windows,
    st.sets(st.sampled_from(("web", "database", "D1")), max_size=2),
    st.booleans(),
)  # fmt: skip
resources = st.builds(
    ResourceDefinition,
    texts,
    texts,
    st.just(()),
    st.sampled_from(("", "[D1]", "[D2] OR [D1]", "[ok", "[D1] AND ([D2] OR [ok])")),
    st.builds(ResourcePolicy, st.sampled_from(RestartAction), st.integers(0, 3), *[st.integers(0, 900_000)] * 7),
)
groups = st.builds(
    Role,
    texts,
    luns,
    st.lists(nodes, max_size=3).map(tuple),
    st.lists(nodes, max_size=3).map(tuple),
    st.none() | nodes,
    st.integers(0, 10_000),
    policies,
    st.integers(0, 4096),
    st.none() | st.integers(0, 300_000),
    resources=st.just(()) | st.lists(resources, max_size=3).map(tuple),
)
states = st.lists(st.tuples(texts, st.sampled_from(ResourceState)), max_size=3).map(tuple)

group_sets = st.builds(GroupSet, texts, st.tuples(texts), st.just(()) | st.tuples(texts), st.integers(-1, 10**7))
rules = st.builds(AffinityRule, texts, st.sampled_from(RuleKind), st.lists(texts, max_size=3).map(tuple), st.booleans())


def _values(field: Field) -> st.SearchStrategy[Any]:
    words = texts | st.sampled_from(("1", "2", "hyperv-3", "LUN 2", "1 MiB", "new"))
    keys = st.sampled_from((*CHANGEABLE, "priority", "preferred", "possible"))
    by_type: dict[type, st.SearchStrategy[Any]] = {
        str: words,
        int: st.integers(-1, 2**63),
        bool: st.booleans(),
        tuple: st.lists(words, max_size=2).map(tuple),
        dict: st.dictionaries(keys, st.integers(-1, 3) | words | st.lists(words, max_size=2), max_size=2),
    }
    given = st.sampled_from(field.choices) if field.choices else by_type[field.type]
    return given if field.required else st.just(field.default) | given


operations = st.one_of(
    [st.builds(kind, **{field.name: _values(field) for field in kind.fields()}) for kind in op.ALL_OPERATIONS.values()]
)
outcomes = st.builds(Outcome, st.booleans(), texts, texts)
requests = st.builds(Request, operations, texts, numbers, st.booleans(), numbers)
records = st.builds(RecordRequest, texts, numbers, outcomes | st.builds(DrainEnds, nodes))

commands: st.SearchStrategy[cmd.Command] = st.one_of(
    st.builds(cmd.Batch, st.tuples(st.builds(cmd.EvictMember, nodes) | st.builds(cmd.AddMember, nodes), records)),
    st.just(cmd.Noop()),
    st.builds(cmd.Configure, configurations, texts),
    st.builds(cmd.FormCluster, texts, st.booleans()),
    st.builds(cmd.NodeUp, nodes, incarnations, stores),
    st.builds(cmd.NodeDown, nodes, incarnations, texts, st.booleans(), st.booleans()),
    st.builds(
        cmd.AssignGroup, texts, fencing_tokens, nodes, texts, st.lists(nodes).map(tuple), texts, numbers, numbers
    ),
    st.builds(
        cmd.AssignGroup,
        texts,
        fencing_tokens,
        nodes,
        texts,
        st.lists(nodes).map(tuple),
        texts,
        numbers,
        numbers,
        numbers,
        incarnations,
    ),
    st.builds(cmd.BeginMove, texts, fencing_tokens, nodes, texts, nodes, st.sampled_from(MoveKind)),
    st.builds(
        cmd.MoveTogether,
        st.lists(
            st.builds(cmd.BeginMove, texts, fencing_tokens, nodes, texts, nodes, st.sampled_from(MoveKind)), max_size=3
        ).map(tuple),
    ),
    st.builds(cmd.CancelMigration, texts, fencing_tokens, numbers, st.sampled_from(MigrationState), texts),
    st.builds(cmd.Preempt, texts, fencing_tokens, texts),
    st.builds(cmd.ReportGroup, texts, fencing_tokens, st.sampled_from(GroupState), texts, texts),
    st.builds(cmd.ReportGroup, texts, fencing_tokens, st.sampled_from(GroupState), texts, texts, numbers, states),
    st.builds(cmd.SetResourceDesired, texts, texts, st.booleans()),
    st.builds(cmd.FailNow, texts, texts),
    st.builds(cmd.SetDesired, texts, st.booleans()),
    st.builds(cmd.AssignVolume, texts, numbers, nodes, texts, st.booleans()),
    st.builds(cmd.PauseNode, nodes, st.booleans(), st.booleans(), st.booleans(), st.sampled_from(Failback)),
    st.builds(cmd.ChangeGroup, texts, policies, st.just((NodeId(1),)), st.just(())),
    st.builds(cmd.EndDrain, nodes, st.sampled_from(DrainStatus), texts),
    st.builds(cmd.NodeIsolated, nodes, incarnations, texts),
    st.builds(cmd.NodeReturned, nodes, incarnations),
    st.builds(cmd.QuarantineNode, nodes, st.integers(0, 9), texts),
    st.builds(cmd.ReleaseNode, nodes, texts),
    st.builds(cmd.PutRule, rules),
    st.builds(cmd.DropRule, texts),
    st.builds(cmd.PutSet, texts, st.none() | group_sets),
    st.builds(cmd.ChangeCoreGroups, st.builds(CoreGroups, reason=texts)),
    st.builds(cmd.ChangeSettings, st.builds(ClusterSettings, texts), texts),
    st.builds(cmd.ChangeGroupSettings, texts, st.builds(GroupSettings, texts)),
    st.builds(cmd.PutHost, st.builds(NodeDefinition, nodes, texts, site=texts), stores, texts),
    st.builds(cmd.RetireHost, nodes),
    st.builds(cmd.DropHost, nodes),
    st.builds(cmd.SetWeight, nodes, st.integers(-1, 2)),
    st.builds(cmd.EvictMember, nodes),
    st.builds(cmd.SetProperty, st.sampled_from(CHANGEABLE), st.integers(-1, 3)),
    st.builds(cmd.AddMember, nodes),
    st.builds(cmd.UseWitness, st.booleans(), st.booleans()),
    st.builds(cmd.ForgetLosses, nodes, st.integers(0, 9), st.integers(0, 9)),
)

snapshots = st.builds(RaftSnapshot, numbers, numbers, configurations, st.binary(max_size=30))
saved_states = st.builds(SavedState, stores, incarnations, numbers, nodes, st.none() | snapshots, st.just(()))


@st.composite
def _appends(draw: st.DrawFn) -> msg.AppendEntries:
    """Draw a message whose entries directly follow `prev_index`. The codec rejects any other."""
    previous, term = draw(numbers), draw(st.integers(0, 9))
    made: list[msg.Entry] = []
    for n, command in enumerate(draw(st.lists(commands, max_size=4))):
        term += draw(st.integers(0, 1))
        made.append(msg.Entry(previous + 1 + n, term, command))
    return msg.AppendEntries(draw(numbers), previous, draw(numbers), draw(numbers), tuple(made), draw(numbers))


appends = _appends()
late_networks = st.lists(st.sampled_from(("A", "B")) | texts, max_size=3).map(tuple)
heard = st.builds(msg.Heard, nodes, incarnations, numbers, late_networks)
heartbeats = st.builds(
    msg.Heartbeat, nodes, stores, incarnations, numbers, st.booleans(), numbers, nodes, st.booleans(), numbers, numbers,
    st.booleans(), st.booleans(), st.lists(heard, max_size=3).map(tuple),
    st.sets(st.sampled_from(("Backup", "Production"))).map(lambda names: tuple(sorted(names))),
)  # fmt: skip

images = st.builds(
    MemoryImage,
    st.builds(
        Tail, st.binary(max_size=9), st.integers(-1, 2**70), fencing_tokens, nodes, numbers, st.integers(0, 2**64)
    ),
    st.integers(-5, 2**40),
)
of_migrations: st.SearchStrategy[msg.Message] = st.one_of(
    st.builds(msg.OfferVm, texts, fencing_tokens, numbers, numbers),
    st.builds(msg.VmTaken, texts, fencing_tokens, numbers, st.booleans(), st.booleans(), texts),
    st.builds(msg.LastOfVm, texts, fencing_tokens, numbers, images),
    st.builds(msg.WhereIsVm, texts, fencing_tokens),
    st.builds(msg.VmServed, texts, fencing_tokens, texts),
    st.builds(msg.MoveReport, texts, fencing_tokens, numbers, st.booleans(), nodes, incarnations, texts),
)

installs = st.builds(msg.InstallSnapshot, numbers, numbers, numbers, configurations, st.binary(max_size=30), numbers)

messages: st.SearchStrategy[msg.Message] = st.one_of(
    of_migrations,
    st.builds(msg.PreVote, numbers, numbers, numbers, st.booleans()),
    st.builds(msg.PreVoteReply, numbers, st.booleans(), numbers, texts, st.booleans(), numbers, numbers),
    st.builds(msg.RequestVote, numbers, numbers, numbers, st.booleans()),
    st.builds(msg.VoteReply, numbers, st.booleans(), numbers, texts),
    appends,
    st.builds(msg.AppendReply, numbers, st.booleans(), numbers, numbers),
    installs,
    st.builds(msg.TimeoutNow, numbers),
    st.builds(msg.Nominate, appends, st.none() | installs),
    st.builds(msg.GroupReport, texts, fencing_tokens, texts, texts, texts, numbers, states),
    st.builds(msg.Forward, requests),
    st.builds(msg.Forwarded, texts, outcomes),
)

nexuses = st.builds(Nexus, st.sampled_from(("a", "iqn.1991-05.com.microsoft:hyperv-1")), st.just(PathName("A")))
keys = st.integers(0, 2**64 - 1) | st.builds(
    lambda fencing_token, node: (fencing_token << 32) | (node << 16) | 0x734D, st.integers(0, 5), st.integers(0, 5)
)
payloads = st.one_of(
    st.none(),
    st.binary(max_size=20),
    st.binary(min_size=512, max_size=512),
    st.builds(Capacity, st.integers(0, 2**40)),
    st.builds(Keys, st.integers(0, 9), st.lists(keys, max_size=4).map(tuple)),
    st.builds(Reservation, st.integers(0, 9), st.none() | keys, st.none() | st.sampled_from(ReservationType)),
    st.builds(
        FullStatus,
        st.integers(0, 9),
        st.lists(
            st.builds(Registration, nexuses, keys, st.booleans(), st.none() | st.sampled_from(ReservationType)),
            max_size=3,
        ).map(tuple),
    ),
)
senses = st.builds(Sense, st.sampled_from(SenseKey), st.integers(0, 255), st.integers(0, 255))
results = st.builds(Result, st.sampled_from(Status), st.none() | senses, payloads)
