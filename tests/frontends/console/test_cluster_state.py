"""The notices, commands, events and clock of the overview and the tables, from facts alone."""

import shlex
from types import SimpleNamespace
from typing import Any, cast

import click
import pytest

from frontends.api.live.actions import ACTIONS
from frontends.api.live.monitor import LiveLab, pause_after
from frontends.api.metrics.emulator import from_snapshot
from frontends.cli import cli
from frontends.console.pages.overview import recent_events, tiles
from frontends.console.pages.timeline_details import impact_html
from frontends.console.state.clock import on_windows, time_of_day
from frontends.console.state.commands import command, commands_for, repair_all
from frontends.console.state.disks import disk_sections
from frontends.console.state.events import event_count, newest_events
from frontends.console.state.history import history_of
from frontends.console.state.items import (
    all_items,
    compose_services,
    describe,
    group_state,
    lab_items,
    locate,
    title,
    url_of,
    votes_present,
)
from frontends.console.state.notices import notices
from frontends.console.state.rows import group_rows, lun_rows, network_rows, node_rows
from frontends.console.state.scene_health import lab_state_of
from frontends.console.state.simulations import SimulationJob, conditions_of
from model.cluster.definition import (
    ClusterDefinition,
    FileWitnessKind,
    NodeDefinition,
    Role,
    VirtualDisk,
    make_volumes,
    on_volume,
)
from model.cluster.properties import defaults
from model.cluster.vm import Vm
from model.cluster.vocabulary import FencingToken, LunId, NodeId, VolumeState
from model.errors import Exit, Failure
from model.formats.wording import format_seconds
from model.history.bars import DownPhase
from model.history.facts import FactKind
from model.history.recorded import PROCESS, RecordedFact
from model.status.served import NO_REPLY
from model.status.view import (
    CheckpointView,
    GroupView,
    RunPhase,
    RunView,
    StorageMoveView,
    StrandedGroup,
    View,
    VolumeView,
)
from model.storage.location import OrderState
from model.storage.space import Space
from model.values import replace
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import Addresses, LabMember
from orchestrator.driver.project_record import ProjectRecord
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.json_views import as_json
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult, nothing_changed

NODES = tuple(NodeDefinition(NodeId(n), f"HV-{n}", site="North" if n < 3 else "South") for n in range(1, 5))
DEFINITION = ClusterDefinition(
    "TWO",
    "two",
    NODES,
    (Role("SQL 01", VirtualDisk(LunId(2)), vm=Vm(network="Shop")),),
    properties=replace(defaults("ws2022"), time_scale=0.1),
    file_witness=FileWitnessKind.CLOUD,
    volumes=make_volumes(1, LunId(3)),
)


def record(lab: LiveLab, at_s: float, node: int, kind: str, /, **about: object) -> None:
    """Give the lab a fact that `node` recorded."""
    event_id = FactKind[kind].event_id if node else 0
    at, attributes = int(at_s * 1e6), {name: str(value) for name, value in about.items()}
    lab._apply([RecordedFact(NodeId(node), 1, at, at, kind, "reason", kind, event_id, about=attributes)])


@pytest.fixture
def lab() -> LiveLab:
    """A healthy lab without processes. HV-1 is the leader, and HV-2 runs the VM."""
    lab = LiveLab(cast("Any", SimpleNamespace(driver=SimpleNamespace(definition=DEFINITION, hosts=None))))
    record(lab, 1, 1, "LEADER_ELECTED", term=1)
    for node in NODES:
        record(lab, 1, node.id, "SERVICE_STARTED")
        record(lab, 1, 1, "NODE_UP", peer=node.id)
    record(lab, 2, 1, "GROUP_ASSIGNED", group="SQL 01", owner=2, fencing_token=1)
    record(lab, 2, 2, "VM_ONLINE", group="SQL 01", fencing_token=1)
    lab._lab_state = lab_state_of(DEFINITION, lab.scene)
    return lab


def test_isolated_node_has_a_countdown_that_a_new_leader_starts_again(lab: LiveLab) -> None:
    """ResiliencyDefaultPeriod is 240 s, or 24 s in the lab."""
    assert notices(lab) == []
    record(lab, 10, 0, PROCESS, process="HV-2", state="dead", node=2)
    record(lab, 11, 1, "NODE_ISOLATED", peer=2)
    record(lab, 11, 1, "VMS_UNMONITORED", peer=2, groups="SQL 01")
    (notice,) = notices(lab)
    assert (notice.headline, notice.until_us) == ("HV-2 is isolated.", 35_000_000)
    assert [command.text for command in notice.commands] == ["hvc start HV-2"]
    record(lab, 20, 3, "LEADER_ELECTED", term=2)
    assert notices(lab)[0].until_us == 44_000_000


def test_nodes_in_the_same_state_share_a_notice(lab: LiveLab) -> None:
    """Its remedy starts all of them, and so does the site's Start."""
    start = command(lab, "site", "South", "Start")
    assert start is not None
    assert start.refusal == "Nothing in this site is dead."
    for node in (3, 4):
        record(lab, 10, 0, PROCESS, process=f"HV-{node}", state="dead", node=node)
        record(lab, 11, 1, "NODE_DOWN", peer=node)
    (notice,) = notices(lab)
    assert (notice.headline, notice.remedy) == ("HV-3 and HV-4 are dead.", "Start 2 nodes")
    possible = [command.text for command in commands_for(lab, "site", "South")["Power"] if not command.refusal]
    assert possible == ["hvc start site:South"]


def test_every_command_is_valid_for_the_api_and_the_command_line(lab: LiveLab) -> None:
    """Some commands are offered only for a quarantined node, a move in progress, or a cluster without quorum."""
    record(lab, 10, 0, PROCESS, process="HV-3", state="dead", node=3)
    record(lab, 10, 1, "NODE_QUARANTINED", peer=3)
    record(lab, 10, 1, "GROUP_MOVING", group="SQL 01", target=1)
    record(lab, 10, 1, "LEADER_RESIGNED")
    items = all_items(lab.scene)
    assert len({url_of(*item) for item in items}) == len(items)
    commands = [command for item in items for section in commands_for(lab, *item).values() for command in section]
    commands += [offered.to("HV-4") for offered in commands if offered.label == "Move"]
    assert {"Force quorum", "End quarantine", "Cancel the move", "Cut from South"} <= {
        offered.label for offered in commands
    }
    for menu_command in commands:
        ACTIONS[menu_command.action].model.model_validate(dict(menu_command.body))
        parser: click.Command | None = cli
        _, *arguments = shlex.split(menu_command.text)
        while isinstance(parser, click.Group):
            parser = parser.get_command(click.Context(parser), arguments.pop(0))
        assert parser is not None, menu_command.text
        parser.make_context("hvc", arguments)


def test_reports_of_one_event_are_merged_but_a_repetition_is_not(lab: LiveLab) -> None:
    """The leader and its followers log event 1135 for different kinds of facts. The VM of HV-2 stops only once."""
    before = lab.event_list().total
    follower = next(kind.name for kind in FactKind if kind.event_id == 1135 and kind is not FactKind.NODE_DOWN)
    record(lab, 10, 3, follower, peer=2)
    record(lab, 10.1, 1, "NODE_DOWN", peer=2)
    record(lab, 10.2, 1, "NODE_DOWN", peer=4)
    record(lab, 11, 1, "NODE_DOWN", peer=2)
    record(lab, 30, 3, "NODE_DOWN", peer=2)
    events = [*lab.event_list().events][before:]
    assert [(event.headline[:4], len(event.reports)) for event in events] == [
        ("HV-2", 2), ("SQL ", 1), ("HV-4", 1), ("HV-2", 1), ("HV-2", 1),
    ]  # fmt: skip


@pytest.mark.parametrize("deaths_at_s", [9, 11])
def test_last_running_node_has_not_lost_its_links(lab: LiveLab, deaths_at_s: int) -> None:
    """The monitor may notice the deaths before or after the node reports that its routes are down."""
    for at_s in sorted((deaths_at_s, 10)):
        for peer in (2, 3, 4):
            if at_s == deaths_at_s:
                record(lab, at_s, 0, PROCESS, process=f"HV-{peer}", state="dead", node=peer)
            else:
                record(lab, at_s, 1, "ROUTE_DOWN", peer=peer, route="A")
    assert lab.scene["nodes"]["HV-1"]["cut"] == []


def test_host_without_switch_is_not_connected_to_the_vm_network(lab: LiveLab) -> None:
    """The scene, the table and the description follow the removal of a switch and its return."""
    record(lab, 10, 1, "PROPERTY_CHANGED", peer=2, property="switch", value=0, network="Shop")
    assert lab.scene["nodes"]["HV-2"]["no_switch"] == ["Shop"]
    assert "no switch for it on HV-2" in describe("network", "Shop", lab.scene)
    assert network_rows(lab)[-1]["Not connected"] == "HV-2"
    record(lab, 11, 1, "PROPERTY_CHANGED", peer=2, property="switch", value=1, network="Shop")
    assert network_rows(lab)[-1]["Not connected"] == ""


def test_simulation_is_outdated_after_a_node_dies(lab: LiveLab) -> None:
    """A simulation from a point of the timeline never is."""
    current, past = SimulationJob("now", conditions=conditions_of(lab)), SimulationJob("then")
    assert not current.is_outdated(lab)
    record(lab, 10, 0, PROCESS, process="HV-2", state="dead", node=2)
    assert (current.is_outdated(lab), past.is_outdated(lab)) == (True, False)


def test_events_are_in_time_order_when_facts_arrive_late(lab: LiveLab) -> None:
    """Each node's facts arrive on a stream of their own."""
    for at_s, node in ((12, 1), (10, 3), (11, 4)):
        record(lab, at_s, node, "DISK_PREEMPTED", lun=node)
    assert [event.fact.node for event in lab.event_list().events][-3:] == [3, 4, 1]


def test_events_of_a_guest_cluster_are_listed_with_those_of_its_hosts(lab: LiveLab) -> None:
    """Both clusters have a node 1, so each event names the node of its own cluster. They share the array."""
    inner = replace(DEFINITION, name="APP", nodes=(NodeDefinition(NodeId(1), "APP-1"),))
    guest = lab.nested["APP"] = LiveLab(
        cast("Any", SimpleNamespace(driver=SimpleNamespace(definition=inner, hosts=None))), is_nested=True
    )
    before = event_count(lab)
    for at_s, cluster in ((10, lab), (11, guest), (12, lab)):
        record(cluster, at_s, 1, "DISK_PREEMPTED", lun=at_s)
    for cluster in (lab, guest):
        record(cluster, 13, 0, PROCESS, process="san", state="dead", node=0)
    assert [event.source for event in newest_events(lab)][:4] == ["lab", "HV-1", "APP-1", "HV-1"]
    assert event_count(lab) == before + 4
    assert title("process", "switch-APP") == "Virtual switch of APP"


@pytest.fixture
def guest(lab: LiveLab) -> LiveLab:
    """A guest cluster of `lab`. Its only node is the VM on HV-2, and it runs the role Orders."""
    nodes, roles = (NodeDefinition(NodeId(1), "SQL 01"),), (Role("Orders", VirtualDisk(LunId(11))),)
    inner = ClusterDefinition("APP", "app", nodes, roles, witness_lun=LunId(10))
    guest = lab.nested["APP"] = LiveLab(
        cast("Any", SimpleNamespace(driver=SimpleNamespace(definition=inner, hosts=None))), is_nested=True
    )
    record(guest, 3, 1, "LEADER_ELECTED", term=1)
    record(guest, 3, 1, "NODE_UP", peer=1)
    record(guest, 4, 1, "GROUP_ASSIGNED", group="Orders", owner=1, fencing_token=1)
    record(guest, 4, 1, "VM_ONLINE", group="Orders", fencing_token=1)
    return guest


def test_guest_node_is_listed_as_a_node_and_as_a_vm(lab: LiveLab, guest: LiveLab) -> None:
    """The guest cluster drains the node, and the hosts move the VM."""
    rows = [(row["Name"], row["Cluster"], row["State"], row["Roles"]) for row in node_rows(lab)]
    assert rows[-2:] == [("HV-4", "TWO", "Up", 0), ("SQL 01", "APP", "Up", 1)]
    assert {("node", "SQL 01"), ("group", "SQL 01")} <= set(lab_items(lab))
    commands = command(lab, "node", "SQL 01", "Drain"), command(lab, "group", "SQL 01", "Move")
    assert [command and command.lab for command in commands] == [guest, lab]
    assert [row["Type"] for row in group_rows(lab)] == ["VM, node of APP", "Role of APP"]
    assert {row["Name"]: row["Type"] for row in lun_rows(lab)}["LUN 10"] == "Disk witness"


@pytest.mark.usefixtures("guest")
def test_guest_role_is_not_running_on_a_dead_host(lab: LiveLab) -> None:
    """Neither cluster has noticed the failure yet."""
    assert [row["State"] for row in group_rows(lab)] == ["Online", "Online"]
    record(lab, 10, 0, PROCESS, process="HV-2", state="dead", node=2)
    assert [row["State"] for row in group_rows(lab)] == ["Not running", "Not running"]


@pytest.mark.parametrize(
    ("process", "actions"), [("running", ["heal"]), ("frozen", ["thaw", "heal"]), ("dead", ["heal"])]
)
async def test_repair_all_includes_guest_nodes(
    lab: LiveLab, guest: LiveLab, monkeypatch: pytest.MonkeyPatch, process: str, actions: list[str]
) -> None:
    """A guest node that does not reply is reported, and does not fail the repair."""
    ran: dict[LiveLab, list[str]] = {lab: [], guest: []}

    async def run(level: LiveLab, action: Any, _: object) -> OperationResult:
        ran[level].append(action.name)
        if level is guest and process == "dead":
            raise Failure(Exit.REFUSED, "SQL 01 did not reply", "start it")
        return OperationResult(action.name)

    monkeypatch.setattr(LiveLab, "run", run)
    record(guest, 10, 0, PROCESS, process="SQL 01", state=process, node=1)
    assert ("SQL 01 was skipped" in (await repair_all(lab)).text) == (process == "dead")
    assert ran == {lab: ["heal"] * len(NODES), guest: actions}


def test_recent_events_do_not_hide_a_host_behind_its_guest(lab: LiveLab, guest: LiveLab) -> None:
    """The guest node dies a moment after its host."""
    record(lab, 10, 0, PROCESS, process="HV-2", state="dead", node=2)
    record(guest, 10.1, 0, PROCESS, process="SQL 01", state="dead", node=1)
    listed = recent_events(lab)
    assert "HV-2 is dead" in listed
    assert "in APP: SQL 01 is dead" in listed


def test_vm_with_the_name_of_a_guest_role_has_its_own_row_and_commands(lab: LiveLab, guest: LiveLab) -> None:
    lab.scene["groups"]["Orders"] = lab.scene["groups"]["SQL 01"].copy()
    owners = {row["Name"]: row["Owner"] for row in group_rows(lab)}
    assert owners == {"SQL 01": "HV-2", "Orders": "HV-2", "APP/Orders": "SQL 01"}
    assert locate(lab, "group", "Orders") == (lab, "Orders")
    assert locate(lab, "group", "APP/Orders") == (guest, "Orders")


def test_quorum_tile_counts_only_the_votes_that_are_present(lab: LiveLab) -> None:
    """A dead node and a dead witness keep their votes until the cluster changes them."""
    record(lab, 5, 1, "VOTES_CHANGED", nodes="1,2,3,4", witness=1)
    record(lab, 5, 1, "WITNESS_HELD")
    assert next(newest_events(lab)).headline == "Votes are now held by 4 nodes and the witness"
    assert votes_present(lab.scene) == 5
    record(lab, 10, 0, PROCESS, process="HV-4", state="dead", node=4)
    assert votes_present(lab.scene) == 4
    record(lab, 11, 0, PROCESS, process="witness", state="dead", node=0)
    assert 'Quorum (needs 3)</span> <span class="big">3 of 5 votes' in tiles(lab)


def test_failover_shows_its_real_duration_before_the_estimate_for_windows(lab: LiveLab) -> None:
    assert group_rows(lab)[0]["Last move"] == ""
    record(lab, 10, 0, PROCESS, process="HV-2", state="dead", node=2)
    record(lab, 11, 1, "NODE_DOWN", peer=2)
    record(lab, 12, 1, "GROUP_ASSIGNED", group="SQL 01", owner=3, fencing_token=2)
    record(lab, 18.8, 3, "VM_ONLINE", group="SQL 01", fencing_token=2)
    lab.fact_log.outages.latest_failover = ("SQL 01", 12_000_000)
    assert '>8.8 s</span> <small class="dim">roughly 1 min 28 s at Windows speed' in tiles(lab)
    assert on_windows(8.8, time_scale=1) == ""
    assert group_rows(lab)[0]["Last move"] == "from HV-2 at 00:00:12 UTC"


async def test_host_that_died_before_monitoring_began_is_shown_dead_without_a_snapshot(lab: LiveLab) -> None:
    async def members() -> list[LabMember]:
        return [LabMember("HV-2", ProcessRole.NODE, ProcessState.DEAD, NodeId(2))]

    cast("Any", lab.driver).members = members
    await lab._feed.check_processes()
    record(lab, 11, 1, "NODE_DOWN", peer=2)
    assert network_rows(lab)[0]["Connected"] == "3 of 4 nodes"
    assert notices(lab)[0].remedy == "Start HV-2"


def test_compose_lab_names_the_service_of_each_part(lab: LiveLab) -> None:
    assert compose_services(lab) == {}
    lab.driver = Compose("two", ProjectRecord(DEFINITION, (), {}, cast("Any", None), {}, external_witness=False))
    assert node_rows(lab)[0]["Compose service"] == "hv-1"
    assert [row["Compose service"] for row in network_rows(lab)] == ["bus-a", "bus-b", "switch"]
    record(lab, 10, 0, PROCESS, process="san", state="dead", node=0)
    assert notices(lab)[0].text.endswith("Compose service: array.")


def test_times_are_in_utc_and_durations_are_rounded() -> None:
    """Rounding never gives "60 s" or "1000 ms"."""
    assert time_of_day(29_950_000) == "00:00:29"
    assert [format_seconds(seconds) for seconds in (0.04, 0.9999, 59.99, 7500)] == [
        "40 ms",
        "1 s",
        "1 min",
        "2 h 5 min",
    ]


def test_full_volume_has_a_notice_with_its_remedy_and_metrics() -> None:
    """Its VM is shown as Paused-Critical, and the commands for the VM's checkpoint are valid."""
    definition = replace(DEFINITION, groups=(on_volume(DEFINITION.groups[0], 0, DEFINITION.volumes),))
    lab = LiveLab(cast("Any", SimpleNamespace(driver=SimpleNamespace(definition=definition, hosts=None))))
    record(lab, 1, 1, "LEADER_ELECTED", term=1)
    record(lab, 2, 1, "GROUP_ASSIGNED", group="SQL 01", owner=2, fencing_token=1)
    record(lab, 2, 2, "VM_ONLINE", group="SQL 01", fencing_token=1)
    record(lab, 3, 2, "VM_OUT_OF_SPACE", group="SQL 01", fencing_token=1, volume="Volume1")
    reply = View(
        NodeId(2),
        groups=(GroupView("SQL 01", owner=NodeId(2), checkpoints=(CheckpointView(1, "monday"),)),),
        volumes=(
            VolumeView(
                "Volume1",
                LunId(3),
                VolumeState.DIRECT,
                FencingToken(1),
                NodeId(2),
                Space(4096, 2049, filler=2047, grows=True),
            ),
        ),
        runs=(RunView("SQL 01", FencingToken(1), RunPhase.PAUSED, out_of_space=True),),
    )
    lab.snapshot = Snapshot(definition, {NodeId(2): reply}, (), (), {})
    lab._lab_state = lab.snapshot.lab_state()

    lab.status = as_json(lab.snapshot, Addresses())
    sections = disk_sections(lab, "group", "SQL 01")
    assert [line.split(": ")[0] for line in sections["Checkpoint tree"]] == ["monday"]
    assert sections["Virtual disks"] == ["C:\\ClusterStorage\\Volume1\\SQL 01\\SQL 01.vhd: fixed, 1 MiB"]
    assert disk_sections(lab, "lun", "3")["Virtual disks"] == sections["Virtual disks"]

    (notice,) = (notice for notice in notices(lab) if "Volume1" in f"{notice.headline} {notice.text}")
    assert (notice.headline, notice.text.partition(". ")[0]) == ("Volume1 is full.", "SQL 01 is Paused-Critical")
    assert [command.text for command in notice.commands] == ["hvc volume clean Volume1"]
    assert group_state(lab.scene["groups"]["SQL 01"], lab.scene) == "Paused-Critical"
    restore = command(lab, "group", "SQL 01", "Restore monday")
    assert restore is not None
    assert restore.text == "hvc checkpoint restore 'SQL 01' --name monday"
    ACTIONS[restore.action].model.model_validate(dict(restore.body))
    values = {sample.name: sample.value for family in from_snapshot(lab.snapshot) for sample in family.samples}
    names = ("volume_free_bytes", "volume_full", "vm_paused_critical", "vm_checkpoints")
    assert [values[f"hvcluster_{name}"] for name in names] == [0, 1, 1, 1]
    assert [row["State"] for row in lun_rows(lab)] == ["Full"]
    record(lab, 4, 2, "VM_RESUMED", group="SQL 01", fencing_token=1, volume="Volume1")
    bars = history_of(lab.fact_log).rows["group SQL 01"].bars
    assert [(bar.start_us, bar.state.phase) for bar in bars[-2:]] == [(3_000_000, DownPhase.SPACE), (4_000_000, None)]
    assert [incident.title for incident in history_of(lab.fact_log).incidents] == ["SQL 01 went down"]
    assert group_state(lab.scene["groups"]["SQL 01"], lab.scene) == "Online"


def test_moving_disk_is_shown_with_its_target_and_progress(lab: LiveLab) -> None:
    """The events list it too, although it has no Windows event id."""
    record(lab, 50, 1, "STORAGE_MOVING", group="SQL 01", lun=3)
    move = StorageMoveView(FencingToken(2), LunId(3), OrderState.RUNNING, percent=40)
    reply = View(NodeId(2), groups=(GroupView("SQL 01", owner=NodeId(2), storage_move=move),))
    lab.snapshot = Snapshot(DEFINITION, {NodeId(2): reply}, (), (), {})
    assert [row["Disk"] for row in group_rows(lab)] == ["LUN 2 → Volume1 (40 %)"]
    assert lab.event_list().events[-1].headline == "The disk of SQL 01 is moving"


@pytest.mark.parametrize(("cut", "expected"), [("HV-3", "the links of HV-3 are healed"), ("", "nothing changed")])
async def test_repair_all_names_only_what_it_changed(
    lab: LiveLab, monkeypatch: pytest.MonkeyPatch, cut: str, expected: str
) -> None:
    async def run(_lab: LiveLab, _action: object, body: Any) -> OperationResult:
        return OperationResult("healed") if body.name == cut else nothing_changed("no link was cut")

    monkeypatch.setattr(LiveLab, "run", run)
    assert (await repair_all(lab)).text.startswith(expected)


def test_vm_with_nowhere_to_fail_over_has_a_notice(lab: LiveLab) -> None:
    stranded = (StrandedGroup("SQL 01", "it has one possible owner"),)
    reply = View(NodeId(1), quorum=True, leader=NodeId(1), stranded=stranded)
    lab._lab_state = Snapshot(DEFINITION, {NodeId(1): reply}).lab_state()
    assert "SQL 01 has nowhere to fail over" in notices(lab)[-1].text


def test_monitor_backs_off_from_a_slow_lab_but_not_from_a_silent_array() -> None:
    large = replace(DEFINITION, groups=tuple(Role(f"D{n}", VirtualDisk(LunId(n))) for n in range(4, 204)))
    assert pause_after(Snapshot(large, {}, luns=()), 3.25) == 13
    assert pause_after(Snapshot(large, {}, luns=None, client_errors={"D4": NO_REPLY}), 3.25) == 1


def test_monitor_does_not_back_off_from_a_small_lab_whose_nodes_are_frozen() -> None:
    assert pause_after(Snapshot(DEFINITION, {}, luns=()), 6.0) == 1


def test_node_that_hears_no_peer_is_not_said_to_have_lost_its_links(lab: LiveLab) -> None:
    def lose(bus: str) -> list[str]:
        for peer in (2, 3, 4):
            record(lab, 10, 1, "ROUTE_DOWN", route=bus, peer=peer)
        return [notice.headline for notice in notices(lab)]

    assert lose("A") == ["HV-1 lost a link."]
    assert lose("B") == []


def test_incident_before_the_removal_of_a_vm_is_not_said_to_have_had_no_downtime(lab: LiveLab) -> None:
    record(lab, 10, 0, PROCESS, process="san", state="dead", node=0)
    record(lab, 20, 1, "GROUP_REMOVED", group="Web")
    history = history_of(lab.fact_log)
    assert history.incidents[-1].start_us < history.removed_us
    assert "No downtime" in impact_html([])
    assert "No downtime" not in impact_html([], complete=False)
