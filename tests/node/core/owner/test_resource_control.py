"""Resource control of one role: dependency order, restarts and timeouts, for any replies from the resource monitor.

The tests run the real `ResourceControl` inside `Workloads`, and act as the monitor.
"""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from model.cluster.definition import Role, VirtualDisk
from model.cluster.dependencies import is_satisfied
from model.cluster.policy import RestartAction
from model.cluster.properties import Timing, defaults
from model.cluster.resources import EntryPoint, ResourceDefinition, ResourcePolicy, disk_name
from model.cluster.vocabulary import NO_NODE, US_PER_S, FencingToken, GroupState, Instant, LunId, NodeId, ResourceState
from model.history.facts import FactKind
from model.status.view import RunView
from model.values import replace
from node.core.database.records import Group, fresh
from node.core.interface.commands import FailNow, ReportGroup, SetResourceDesired
from node.core.interface.effects import CallResource, RecordFact, RestartMonitor
from node.core.interface.events import ResourceReplied
from node.core.interface.outbox import Outbox
from node.core.migration.offline import Ending
from node.core.owner.group_run import Run
from node.core.owner.workloads import Workloads
from runs.recording.programs import ProgramRecord

DISK = disk_name(LunId(2))


def role(*resources: ResourceDefinition) -> Group:
    """Return a group with these resources, assigned to node 1."""
    definition = Role("Shop", VirtualDisk(LunId(2)), resources=resources)
    return Group(
        definition, NodeId(1), FencingToken(1), GroupState.PENDING, True, NO_NODE, False, False, "", "",
        resources=fresh(definition),
    )  # fmt: skip


class Bench:
    """A node that runs one role, and a scripted resource monitor."""

    def __init__(self, group: Group) -> None:
        self.group = group
        self.now = Instant(0)
        self.out = Outbox(NodeId(1))
        self.ended: list[tuple[str, str]] = []
        self.online_at: Instant | None = None
        self.work = Workloads(
            Timing.of(defaults("ws2012r2")),
            self.out,
            started=lambda now, _name, _fencing_token: setattr(self, "online_at", now),
            stopped=lambda _now, _name, _fencing_token, cause, reason: self.ended.append((cause, reason)),
            changed=lambda _name, _fencing_token: None,
            address_problem=lambda _resource: None,
        )
        self.calls: list[CallResource] = []
        self.up: set[str] = set()
        self.terminated: dict[str, int] = {}
        self.facts: list[FactKind] = []
        self.restarts = 0
        self.run = Run(group, 0)
        self.work.start(self.now, self.run, ())
        self.collect()

    def collect(self) -> None:
        """Collect the new effects, checking the order of each call."""
        self.out.now = self.now
        for effect in self.out.take():
            match effect:
                case CallResource():
                    self.check_order(effect)
                    self.calls.append(effect)
                    if effect.entry is EntryPoint.TERMINATE:
                        self.terminated[effect.resource.name] = effect.token  # earlier calls no longer take effect
                case RestartMonitor():
                    self.restarts += 1
                case RecordFact(fact):
                    self.facts.append(fact.kind)
                case _:
                    pass

    def check_order(self, call: CallResource) -> None:
        """Assert that a resource starts only after its providers, and stops only after its dependents."""
        online = {DISK, *self.up}
        if call.entry is EntryPoint.ONLINE:
            assert is_satisfied(call.resource.needs(), online), call.resource.name
        if call.entry is EntryPoint.OFFLINE:
            left = online - {call.resource.name}
            for other in self.group.definition.resources:
                if other.name in left and is_satisfied(other.needs(), online):
                    assert is_satisfied(other.needs(), left), f"{call.resource.name} before {other.name}"

    def answer(self, at: int, ok: bool) -> None:
        """Reply to one outstanding call."""
        call = self.calls.pop(at % len(self.calls))
        name = call.resource.name
        newest = call.token > self.terminated.get(name, 0)
        if call.entry is EntryPoint.TERMINATE or (call.entry is EntryPoint.OFFLINE and ok):
            self.up.discard(name)
        elif call.entry is EntryPoint.ONLINE and ok and newest:
            self.up.add(name)
        elif call.entry is EntryPoint.IS_ALIVE and not ok:
            self.up.discard(name)
        self.work.handle_reply(self.now, ResourceReplied(call.token, ok and newest, "as the test says"))
        self.collect()

    def pass_time(self, seconds: float) -> None:
        """Advance the clock and fire the timer."""
        self.now = Instant(self.now + int(seconds * US_PER_S))
        self.out.now = self.now
        self.work.timer(self.now)
        self.collect()

    def wish(self, command: SetResourceDesired | FailNow) -> None:
        """Apply an administrator's request, as if it came from the database."""
        self.group = self.group.with_resource_request(command)
        self.work.follow(self.now, self.group)
        self.collect()

    def calm(self) -> None:
        """Reply to every call with success until there is none for a second."""
        for _ in range(200):
            if not self.calls:
                self.pass_time(1.0)
                if not self.calls:
                    return
            self.answer(0, True)

    def states(self) -> dict[str, ResourceState]:
        """Return the states of all resources."""
        return dict(self.work.role_status("Shop", FencingToken(1))[2])


def chain(*names: str, action: RestartAction = RestartAction.RESTART_NOTIFY) -> tuple[ResourceDefinition, ...]:
    """Return resources that each depend on the previous one; the first depends on the disk."""
    policy = ResourcePolicy(restart_action=action)
    before = (DISK, *names)
    return tuple(
        ResourceDefinition(name, "Generic Script", (), f"[{before[at]}]", policy) for at, name in enumerate(names)
    )


@st.composite
def roles(draw: st.DrawFn) -> tuple[ResourceDefinition, ...]:
    """Generate up to five resources, each depending on earlier ones with AND or OR."""
    names = "ABCDE"[: draw(st.integers(1, 5))]
    made: list[ResourceDefinition] = []
    for at, name in enumerate(names):
        of = draw(st.lists(st.sampled_from((DISK, *names[:at])), max_size=3, unique=True))
        depends = draw(st.sampled_from((" AND ", " OR "))).join(f"[{other}]" for other in of)
        action = draw(st.sampled_from(RestartAction))
        made.append(ResourceDefinition(name, "Generic Script", (), depends, ResourcePolicy(restart_action=action)))
    return tuple(made)


steps = st.lists(
    st.one_of(
        st.tuples(st.just("answer"), st.integers(0, 9), st.booleans()),
        st.tuples(st.just("time"), st.sampled_from((0.5, 1.0, 5.0, 60.0, 181.0)), st.booleans()),
        st.tuples(st.just("wish"), st.sampled_from("ABCDE"), st.booleans()),
        st.tuples(st.just("fail"), st.sampled_from("ABCDE"), st.booleans()),
        st.tuples(st.just("died"), st.just(0), st.booleans()),
    ),
    max_size=40,
)


@pytest.mark.conforms("dependencies")
@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(roles(), steps, st.booleans())
def test_dependency_order_holds_under_faults_and_stop_ends_everything(
    resources: tuple[ResourceDefinition, ...], happens: list[tuple[str, float | str, bool]], graceful: bool
) -> None:
    """The faults are resource failures, late replies, operator requests and monitor exits."""
    bench = Bench(role(*resources))
    for what, which, well in happens:
        if bench.ended:
            break
        if what == "answer" and bench.calls:
            bench.answer(int(which), well)
        elif what == "time":
            bench.pass_time(float(which))
        elif what == "wish":
            bench.wish(SetResourceDesired("Shop", str(which), well))
        elif what == "fail":
            bench.wish(FailNow("Shop", str(which)))
        elif what == "died":
            bench.calls.clear()
            bench.up.clear()
            bench.work.monitor_died(bench.now, "a test")
            bench.collect()
    if not bench.ended:
        bench.work.stop(bench.now, bench.run, Ending(graceful), "the test is over")
        bench.collect()
        bench.calm()
    assert len(bench.ended) == 1
    assert not bench.up
    late = [call for call in bench.calls if call.entry is EntryPoint.ONLINE]  # abandoned calls
    assert all(call.token < bench.terminated.get(call.resource.name, 0) for call in late)
    bench.pass_time(600)
    assert [call for call in bench.calls if call.entry is EntryPoint.ONLINE] == late


@settings(max_examples=100, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(roles())
def test_a_role_whose_resources_all_work_comes_online(resources: tuple[ResourceDefinition, ...]) -> None:
    """This holds for every order of replies."""
    bench = Bench(role(*resources))
    while bench.calls:
        bench.answer(len(bench.calls) - 1, True)
    assert set(bench.states().values()) == {ResourceState.ONLINE}
    assert bench.online_at == 0


def test_looks_alive_is_followed_by_is_alive_before_a_resource_counts_as_failed() -> None:
    """If IsAlive also fails, the resource is terminated and restarted."""
    bench = Bench(role(*chain("Web")))
    bench.answer(0, True)
    bench.pass_time(5.0)
    assert [call.entry for call in bench.calls] == [EntryPoint.LOOKS_ALIVE]
    bench.answer(0, False)
    assert [call.entry for call in bench.calls] == [EntryPoint.IS_ALIVE]
    bench.answer(0, True)
    assert bench.states() == {"Web": ResourceState.ONLINE}
    bench.pass_time(5.0)
    bench.answer(0, False)
    bench.answer(0, False)
    assert bench.states() == {"Web": ResourceState.FAILED}
    assert [call.entry for call in bench.calls] == [EntryPoint.TERMINATE]
    bench.answer(0, True)
    assert not bench.calls, "RestartDelay is 500 ms"
    bench.pass_time(0.5)
    assert [call.entry for call in bench.calls] == [EntryPoint.ONLINE]


def test_is_alive_is_polled_at_its_own_interval() -> None:
    """As in Windows Server, LooksAlive runs every 5 s and IsAlive every 60 s."""
    bench = Bench(role(*chain("Web")))
    bench.answer(0, True)
    entries: list[EntryPoint] = []
    for _ in range(12):
        bench.pass_time(5.0)
        entries += [call.entry for call in bench.calls]
        bench.answer(0, True)
    assert entries == [*[EntryPoint.LOOKS_ALIVE] * 11, EntryPoint.IS_ALIVE]


def test_failed_role_stops_in_order_and_names_the_resource() -> None:
    bench = Bench(role(*chain("Address", "Name", "Web")))
    bench.calm()
    for _ in range(2):
        bench.wish(FailNow("Shop", "Name"))
        bench.calm()
    assert [cause for cause, _ in bench.ended] == ["resource"]
    assert "'Name'" in bench.ended[0][1]
    assert FactKind.RESTARTS_SPENT in bench.facts


def test_failure_caused_by_an_array_outage_uses_no_restart() -> None:
    bench = Bench(role(*chain("Web")))
    bench.calm()
    for _ in range(5):
        gone = bench.now
        bench.wish(FailNow("Shop", "Web"))
        bench.answer(0, True)
        assert not bench.calls, "RestartDelay is 500 ms"
        bench.work.array_back(bench.now, gone)
        bench.collect()
        assert [call.entry for call in bench.calls] == [EntryPoint.ONLINE], "restarted immediately"
        bench.calm()
        bench.work.array_back(bench.now, bench.now)
        bench.wish(FailNow("Shop", "Web"))
        bench.calm()
    assert bench.states() == {"Web": ResourceState.ONLINE}
    assert bench.work.problems("Shop", FencingToken(1)) == {}
    for _ in range(2):
        bench.wish(FailNow("Shop", "Web"))
        bench.calm()
    assert [cause for cause, _ in bench.ended] == ["resource"], "later failures count normally"


def test_failed_resource_reports_its_reason_and_retry_time() -> None:
    bench = Bench(role(*chain("Web", action=RestartAction.DONT_RESTART)))
    bench.calm()
    bench.wish(FailNow("Shop", "Web"))
    assert bench.work.problems("Shop", FencingToken(1)) == {"Web": ("an administrator simulated a failure", None)}
    bench = Bench(role(*chain("Web")))
    bench.calm()
    bench.wish(FailNow("Shop", "Web"))
    assert bench.work.problems("Shop", FencingToken(1))["Web"][1] == bench.now + US_PER_S // 2


def test_resource_does_not_start_on_a_provider_that_is_stopping() -> None:
    """The first of two dependents to stop must not restart while the second is still stopping."""
    address, web = chain("Address", "Web")
    bench = Bench(role(address, web, replace(web, name="Shop")))
    bench.calm()
    bench.wish(SetResourceDesired("Shop", "Address", False))
    assert [call.entry for call in bench.calls] == [EntryPoint.OFFLINE] * 2
    bench.answer(0, True)
    assert [call.entry for call in bench.calls] == [EntryPoint.OFFLINE]
    bench.calm()
    assert set(bench.states().values()) == {ResourceState.OFFLINE}


def test_a_call_that_never_returns_ends_the_monitor_once() -> None:
    """DeadlockTimeout restarts the monitor 300 s after the call."""
    bench = Bench(role(*chain("Web")))
    bench.answer(0, True)
    bench.pass_time(5.0)
    bench.pass_time(299.0)
    assert bench.restarts == 0
    bench.pass_time(1.0)
    assert bench.restarts == 1
    bench.pass_time(1.0)
    assert bench.restarts == 1


def test_reply_after_pending_timeout_is_ignored() -> None:
    bench = Bench(role(*chain("Web")))
    late = bench.calls.pop()
    bench.pass_time(180.0)
    assert bench.states() == {"Web": ResourceState.FAILED}
    bench.work.handle_reply(bench.now, ResourceReplied(late.token, True))
    assert bench.states() == {"Web": ResourceState.FAILED}


def test_stale_report_is_ignored() -> None:
    """Reports can be duplicated or delayed. `revision` orders them, and PENDING never follows ONLINE."""
    group = replace(role(*chain("Web")), state=GroupState.ONLINE, revision=5)
    old = ReportGroup("Shop", FencingToken(1), GroupState.ONLINE, "", "", 4, (("Web", ResourceState.FAILED),))
    assert not group.is_new_report(old)
    assert not group.is_new_report(replace(old, state=GroupState.PENDING, revision=9))
    newer = replace(old, revision=6)
    assert group.is_new_report(newer)
    assert group.reported(newer).resources[0].state is ResourceState.FAILED
    assert group.reported(newer).revision == 6


def test_program_that_waits_for_its_start_has_not_lasted() -> None:
    script = (("script_file", "s.py"),)
    first = ResourceDefinition("First", "Generic Script", script)
    bench = Bench(role(first, ResourceDefinition("S", "Generic Script", script, depends="[First]")))
    run = bench.run
    waiting = RunView(run.group, run.fencing_token, checked_us=bench.work.checked_uptimes(bench.now, run))
    program = ProgramRecord("Role", "S", 0.0)
    assert not program.has_lasted(waiting)
    assert not program.has_lasted(replace(waiting, checked_us=())), "the role has no disk yet"
    assert program.has_lasted(replace(waiting, checked_us=(("First", 0),))), "an operator has stopped it"


def test_checked_uptime_of_a_script_needs_a_completed_is_alive() -> None:
    bench = Bench(role(ResourceDefinition("S", "Generic Script", (("script_file", "s.py"),))))

    def checked_s() -> float:
        return dict(bench.work.checked_uptimes(bench.now, bench.run))["S"] / US_PER_S

    bench.answer(0, True)
    bench.pass_time(10)
    bench.answer(0, True)
    assert checked_s() == 0, "LooksAlive is not enough"
    bench.pass_time(50)
    bench.answer(0, True)
    assert checked_s() == 60
    bench.pass_time(60)
    bench.pass_time(61)
    assert checked_s() == 0, "the next check hangs"
