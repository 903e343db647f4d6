"""What earlier builds have stored is read with the same meaning. No process is started."""

import asyncio
import contextlib
import hashlib
import json
import sqlite3
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from frontends.cli.lab.edits import upgrade_note
from model.changes.keys import HOSTS
from model.changes.version import LabVersion
from model.cluster.properties import with_changes
from model.cluster.vocabulary import BLOCK_BYTES, NodeId
from model.errors import Exit, Failure
from model.formats import canonical_json
from model.formats.junit import JunitOutcome
from model.formats.version import FORMAT, OLDEST_FORMAT
from model.history.facts import FactKind
from model.lab import lab_file
from model.vms import configuration
from node.core.database import upgrade
from node.core.database.database import Database, DatabaseImage
from node.core.interface.effects import Save
from node.core.interface.saved_state import RaftSnapshot
from node.core.quorum.disk_witness_layout import RECORD_MAGIC
from node.state import store
from node.state.initial_state import StateOrigin, load_initial_state
from orchestrator.changes import backups
from orchestrator.disks.saved_lun import open_lun
from orchestrator.driver.applied import EditedLab
from orchestrator.driver.known_layout import KnownLayout
from orchestrator.launch import launcher, project_upgrade
from orchestrator.launch.compose_file import CHECKSUM, FORMAT_PART
from orchestrator.observe.events import records
from runs.verdict.history import read_history
from runs.verdict.judge import judge
from san.target.backing_store import Media
from tests.support.hvc import Hvc

from . import replay
from .archives import FOLDER, FORMATS, Frozen, checksums

WEB_RECORDS = (b"before monday", b"before tuesday", b"before wednesday", b"after wednesday")


def test_archives_are_never_edited() -> None:
    listed = {name: digest for digest, name in map(str.split, (FOLDER / "SHA256SUMS").read_text().splitlines())}
    assert listed == {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in FOLDER.glob("*.tar.xz")}
    assert FORMATS[0] == OLDEST_FORMAT


def differences(recorded: Any, found: Any, path: str = "") -> Iterator[str]:
    """Yield the path of each value in `recorded` that `found` does not have."""
    if isinstance(recorded, dict) and isinstance(found, dict):
        for key, value in recorded.items():
            yield from differences(value, found[key], f"{path}.{key}")
    elif isinstance(recorded, list) and isinstance(found, list) and len(recorded) == len(found):
        for position, value in enumerate(recorded):
            yield from differences(value, found[position], f"{path}[{position}]")
    elif recorded != found:
        yield path


def as_json(image: DatabaseImage) -> Any:
    return json.loads(canonical_json.dump(image))


def test_every_copy_of_a_log_replays_to_the_recorded_database(frozen: Frozen) -> None:
    """If this fails, a command has changed its meaning. Give the new meaning a new command."""
    recorded = json.loads((frozen.folder / "databases.json").read_bytes())
    replayed = replay.databases(frozen.lab("SHOP")) | replay.databases(frozen.lab("NEST"))
    assert replayed.keys() == recorded.keys() >= {"SHOP/HV1", "SHOP/witness", "APP/APP1", "APP/witness"}
    for name, image in replayed.items():
        cluster = name.partition("/")[0]
        initial = frozen.definition("NEST/guests/APP" if cluster == "APP" else cluster)
        stored = RaftSnapshot(0, 0, Database(image).first_configuration(), json.dumps(recorded[name]).encode())
        expected = Database.decode(upgrade.snapshot(stored, initial).database).image()
        differing = set(differences(as_json(expected), as_json(image)))
        if frozen.format == 11:
            # SetProperty has since come to raise this counter; see decision 0086.
            assert image.layout_version >= expected.layout_version
            differing.discard(".layout_version")
        assert not differing, name


def test_properties_and_hosts_keep_their_values(frozen: Frozen) -> None:
    """A recorded database is upgraded by the same steps as the log, so these values are written out."""
    initial = frozen.definition("SHOP")
    database = Database(replay.databases(frozen.lab("SHOP"))["SHOP/HV2"])
    assert initial.properties.quarantine_threshold == 77
    now = with_changes(initial.properties, database.changes)
    assert (now.auto_balancer_mode, now.maximum_parallel_migrations, now.same_subnet_threshold) == (0, 3, 40)
    hosts = [(host.name, host.site, host.installed_memory_mb, host.missing_switches) for host in database.layout.nodes]
    assert hosts == [("HV1", "East", 16384, ("Backup",)), ("HV2", "West", 32768, ())]
    assert list(database.groups) == ["Mail", "Orders", "Payroll", "Web"]


def test_cached_layout_is_read_and_is_replaced_if_it_lacks_the_hosts(frozen: Frozen) -> None:
    cached = KnownLayout(frozen.lab("SHOP").layout).layout
    assert "Payroll" in [group.name for group in cached.groups]
    assert cached.nodes or cached.version < replay.databases(frozen.lab("SHOP"))["SHOP/HV1"].layout_version


def contents(lun: Path, disk: str, checkpoint: str | None = None) -> bytes:
    with open_lun(lun) as file:
        reader = file.reader(disk, checkpoint)
        return asyncio.run(reader.read(0, reader.tree.blocks))


@pytest.mark.parametrize("exported", [False, True])
def test_disks_and_checkpoints_have_their_records(frozen: Frozen, exported: bool) -> None:
    lun = frozen.folder / "volume.lun" if exported else replay.lun_file(frozen.lab("SHOP"), 2)
    found = {}
    for checkpoint in ("Monday", "Tuesday", "Wednesday", None):
        data = contents(lun, "Web.vhd", checkpoint)
        found[checkpoint] = [position for position, record in enumerate(WEB_RECORDS) if record in data]
    assert found == {"Monday": [0], "Tuesday": [0, 1], "Wednesday": [0, 2], None: [0, 2, 3]}
    assert b"data disk record" in contents(lun, "data.vhd")
    with open_lun(lun) as file:
        assert file.problems(file.contents()) == []


def test_guest_node_state_returns_from_a_checkpoint(frozen: Frozen) -> None:
    earlier = replay.nested_state(frozen.lab("NEST"), "APP2", "Joined")
    later = replay.nested_state(frozen.lab("NEST"), "APP2")
    assert 0 < len(earlier.entries) < len(later.entries)
    assert later.entries[: len(earlier.entries)] == earlier.entries


def test_array_and_fact_logs_are_read(frozen: Frozen) -> None:
    shop = frozen.lab("SHOP")
    with contextlib.closing(Media(shop.data("array"), power_loss_safe=False)) as media:
        assert sorted(media.images) == [1, 2, 3, 4]
    facts = records.from_folder(NodeId(1), shop.data("HV1"))
    assert facts
    assert {fact.kind for fact in facts} <= FactKind.__members__.keys()


def test_history_gets_the_same_verdict(frozen: Frozen) -> None:
    assert judge(list(read_history(frozen.folder / "history.jsonl"))).outcome is JunitOutcome.PASSED


def test_exported_vm_is_read(frozen: Frozen) -> None:
    (file,) = (frozen.folder / "export").rglob("*.vmcx")
    vm = configuration.decode(file.read_bytes(), file.name)
    assert (vm.name, sorted(vm.disks.values())) == ("Web", ["Web.vhd", "data.vhd"])


def test_settings_backup_is_read(frozen: Frozen) -> None:
    backup = backups.load(frozen.folder / "settings.json")
    initial = frozen.definition("SHOP")
    saved = backup.configuration if isinstance(backup, backups.Backup) else backup.over(initial)
    assert backup.cluster_id == initial.instance_id
    assert saved.definition.properties.maximum_parallel_migrations == 3
    assert [rule.name for rule in saved.definition.rules] == ["together"]
    assert (saved.uses_witness, saved.definition.witness_lun) == (True, 1)


def test_store_changes_only_with_the_first_save(frozen: Frozen) -> None:
    shop = frozen.lab("SHOP")

    def version() -> int:
        with contextlib.closing(sqlite3.connect(shop.data("HV1") / store.FILE_NAME)) as database:
            return int(database.execute("PRAGMA user_version").fetchone()[0])

    first = load_initial_state(shop.data("HV1"), shop.marker("HV1"), frozen.definition("SHOP"), NodeId(1))
    with contextlib.closing(first.store):
        assert (first.origin, version()) == (StateOrigin.KEPT, frozen.format)
        first.store.save([Save(guarantee_us=5)])
    second = load_initial_state(shop.data("HV1"), shop.marker("HV1"), frozen.definition("SHOP"), NodeId(1))
    with contextlib.closing(second.store):
        assert (version(), second.state.guarantee_us) == (FORMAT, 5)
    assert (second.state.snapshot, second.state.entries) == (first.state.snapshot, first.state.entries)
    assert first.state.snapshot is not None
    assert Database.decode(first.state.snapshot.database).layout.nodes, "a follower gets these bytes, and upgrades none"


def test_witness_with_a_command_of_a_newer_version_is_unreadable(frozen: Frozen) -> None:
    """If its log ended before that command, a node could form the cluster without the committed entries."""
    blocks = bytearray(replay.lun_file(frozen.lab("SHOP"), 1).read_bytes())
    content = replay.read_witness(bytes(blocks))
    assert content is not None
    head = content.header.log_start * BLOCK_BYTES
    assert blocks[head : head + 4] == RECORD_MAGIC.to_bytes(4)
    payload = b'{"is":"CommandOfNewerVersion"}'
    blocks[head + 28 : head + 36] = len(payload).to_bytes(4) + zlib.crc32(payload).to_bytes(4)
    blocks[head + 36 : head + 40 + len(payload)] = zlib.crc32(blocks[head : head + 36]).to_bytes(4) + payload
    assert replay.read_witness(bytes(blocks)) is None


def edits(frozen: Frozen, lab: str, text: str) -> list[str]:
    """Return the edits that `hvc up` finds in a lab's file."""
    version = LabVersion.of(lab_file.parse(text), "lab.toml")
    applied, initial = launcher.applied_lab(frozen.lab(lab), version)
    return [str(edit) for edit in EditedLab.compare(applied, version, initial[HOSTS]).edits]


@pytest.mark.parametrize("lab", ["SHOP", "NEST"])
def test_unchanged_lab_file_has_no_edits(frozen: Frozen, lab: str) -> None:
    assert edits(frozen, lab, (frozen.folder / f"{lab.lower()}.toml").read_text()) == []


@pytest.mark.parametrize(
    ("before", "after", "named"),
    [
        ("quarantine_threshold = 77", "quarantine_threshold = 5", "SHOP.properties.quarantine_threshold was 77"),
        ('"256 MiB"', '"512 MiB"', "the size of LUN 2 was 256 MiB"),
        ('name = "Mail"', 'name = "Post"', "SHOP.groups: Mail was removed"),
        ("32768", "65536", "SHOP.nodes.HV2.memory_mb was 30720"),
    ],
)
def test_edit_during_an_upgrade_never_counts_as_applied(frozen: Frozen, before: str, after: str, named: str) -> None:
    text = (frozen.folder / "shop.toml").read_text().replace(before, after)
    if frozen.lab("SHOP").applied.exists():
        assert edits(frozen, "SHOP", text)
        return
    with pytest.raises(Failure) as refused:
        edits(frozen, "SHOP", text)
    assert named in refused.value.text.splitlines()


def test_new_lun_is_an_edit_also_in_a_lab_without_a_record(frozen: Frozen) -> None:
    text = (frozen.folder / "shop.toml").read_text().replace("lun = [", 'lun = [{ id = 9, size = "4 MiB" }, ')
    assert len(edits(frozen, "SHOP", text)) == 1


def test_lab_is_opened_without_its_format_file(frozen: Frozen) -> None:
    frozen.lab("SHOP").format.unlink()
    assert edits(frozen, "SHOP", (frozen.folder / "shop.toml").read_text()) == []


def with_unknown_key(file: Path, place: bytes) -> None:
    data = file.read_bytes()
    assert place in data
    file.write_bytes(data.replace(place, place + b'"key_of_another_version":1,', 1))


@pytest.mark.parametrize("place", [b"{", b'"properties":{', b'"nodes":[{', b'"policy":{'])
def test_up_refuses_an_unreadable_definition_and_changes_nothing(frozen: Frozen, place: bytes) -> None:
    """The lab file is edited too, which would make `up` write the definition again."""
    nest = frozen.lab("NEST")
    with_unknown_key(nest.definition, place)
    file = frozen.folder / "nest.toml"
    file.write_text(file.read_text().replace("= 40", "= 41"))
    before = checksums(nest.path)
    done = Hvc(frozen.folder)("up", "nest.toml")
    assert done.returncode == Exit.REFUSED
    assert "key_of_another_version" in done.stderr
    assert "`hvc lun import`" in done.stderr
    assert checksums(nest.path) == before


def test_up_refuses_a_newer_lab_and_changes_nothing(frozen: Frozen) -> None:
    nest = frozen.lab("NEST")
    nest.format.write_text(str(FORMAT + 1))
    with_unknown_key(nest.options, b"{")
    before = checksums(nest.path)
    done = Hvc(frozen.folder)("up", "nest.toml")
    assert (done.returncode, "a newer version" in done.stderr) == (Exit.REFUSED, True)
    assert checksums(nest.path) == before


def test_compose_project_is_upgraded_or_left_untouched(frozen: Frozen) -> None:
    hvc, project = Hvc(frozen.folder), frozen.folder / "project"
    format_file = project / "cluster.json.format"
    format_file.write_text(str(FORMAT + 1))
    before = checksums(project)
    done = hvc("compose", "definition", "shop.toml", "project/cluster.json")
    assert (done.returncode, "a newer version" in done.stderr) == (Exit.REFUSED, True)
    assert checksums(project) == before

    format_file.write_text(str(frozen.format))
    done = hvc("compose", "definition", "shop.toml", "project/cluster.json")
    assert done.returncode == Exit.OK
    assert done.stderr == ("" if frozen.format == FORMAT else f"  note: {upgrade_note(frozen.format)}\n")
    assert format_file.read_text() == str(FORMAT)
    assert json.loads((project / "checked.json").read_bytes())["version"] is not None


@pytest.mark.parametrize("lost", ["lun-2.blocks", "array.sqlite"])
def test_check_of_an_array_names_the_lost_file_and_changes_nothing(frozen: Frozen, lost: str) -> None:
    array = frozen.lab("SHOP").data("array")
    before = checksums(array)
    project_upgrade.require_readable_array("shop", array, has_run=True)
    (array / lost).unlink()
    del before[array / lost]
    with pytest.raises(Failure, match=f"shop_array-data/{lost}"):
        project_upgrade.require_readable_array("shop", array, has_run=True)
    assert checksums(array) == before


def test_empty_array_is_refused_only_if_the_project_has_run(tmp_path: Path) -> None:
    project_upgrade.require_readable_array("shop", tmp_path, has_run=False)
    with pytest.raises(Failure, match=r"shop_array-data/array\.sqlite"):
        project_upgrade.require_readable_array("shop", tmp_path, has_run=True)


def test_upgrade_of_a_project_without_stored_ports_moves_none(tmp_path: Path) -> None:
    hvc = Hvc(Frozen.unpack(OLDEST_FORMAT, tmp_path).folder)
    define = ("compose", "definition", "shop.toml", "project/cluster.json", "--switch-ports")
    before = checksums(tmp_path / "project")
    refused = hvc(*define, "/Web=8082,/Mail=8083,/Orders=8084")
    assert (refused.returncode, "would give Web another port" in refused.stderr) == (Exit.REFUSED, True)
    assert before.items() <= checksums(tmp_path / "project").items()
    assert hvc(*define, "/Web=8081,/Mail=8082,/Orders=8083").returncode == Exit.OK


def test_remedy_for_an_old_compose_file_works_as_printed(tmp_path: Path) -> None:
    hvc = Hvc(Frozen.unpack(OLDEST_FORMAT, tmp_path).folder)
    earlier_option = "-o"  # apart from its command, because tests/repo/ refuses a command that no longer works
    stored_command = f"hvc new compose shop.toml {earlier_option} compose.yaml --port-offset=0 --force"
    options = ("--parts", "format 2,node HV1,node HV2", "--regenerate", stored_command)
    refused = hvc("compose", "definition", "shop.toml", "project/cluster.json", *options)
    assert refused.returncode == Exit.REFUSED
    program, *arguments = refused.stderr.split("`")[1].split()
    assert (program, hvc(*arguments).returncode) == ("hvc", Exit.OK)
    assert (tmp_path / "compose.yaml").is_file()


def test_up_refuses_an_old_compose_file_before_it_asks_docker(tmp_path: Path) -> None:
    hvc = Hvc(Frozen.unpack(OLDEST_FORMAT, tmp_path).folder)
    assert hvc("new", "compose", "shop.toml").returncode == Exit.OK
    file = tmp_path / "compose.yaml"
    without_checksum, _, _ = file.read_text().rpartition(CHECKSUM)
    file.write_text(without_checksum.replace(FORMAT_PART, "format 2"))
    hvc.environment["PATH"] = ""
    done = hvc("up", "--compose", "shop.toml")
    assert (done.returncode, "`hvc new compose shop.toml" in done.stderr) == (Exit.REFUSED, True), done.stderr


def test_dry_run_announces_the_upgrade_and_changes_nothing(frozen: Frozen) -> None:
    before = checksums(frozen.lab("SHOP").path)
    done = Hvc(frozen.folder)("up", "shop.toml", "--dry-run")
    assert done.returncode == Exit.OK
    assert (f"from format {frozen.format} to {FORMAT}" in done.stderr) == (frozen.format != FORMAT)
    assert checksums(frozen.lab("SHOP").path) == before


def test_refused_edit_of_an_example_names_a_file_that_the_user_can_edit(tmp_path: Path) -> None:
    """An example may differ in the next version. Here, the lab was started with another file altogether."""
    frozen = Frozen.unpack(OLDEST_FORMAT, tmp_path)
    frozen.lab("NEST").path.rename(frozen.lab("HOSTS").path)
    done = Hvc(tmp_path)("up", "guest-cluster")
    assert (done.returncode, "`hvc new examples`" in done.stderr) == (Exit.REFUSED, True), done.stderr


@pytest.mark.parametrize("has_full_path", [True, False])
def test_file_of_another_folder_does_not_purge_an_earlier_lab(tmp_path: Path, has_full_path: bool) -> None:
    frozen = Frozen.unpack(13, tmp_path)
    frozen.lab("NEST").purge()
    shop = frozen.lab("SHOP")
    record = json.loads(shop.applied.read_bytes())
    record["version"]["file"] = str(tmp_path / "shop.toml") if has_full_path else "shop.toml"
    shop.applied.write_text(json.dumps(record))
    hvc = Hvc(tmp_path)
    hvc.folder = tmp_path / "other"
    hvc.folder.mkdir()
    (hvc.folder / "lab.toml").write_text((tmp_path / "shop.toml").read_text())
    assert hvc("down", "--purge").returncode == (Exit.NOT_FOUND if has_full_path else Exit.USAGE)
    assert shop.has_data
    assert hvc("up", "--dry-run").returncode == (Exit.REFUSED if has_full_path else Exit.OK)
