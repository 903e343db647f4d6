"""The keys and names that describe a real cluster, and what a running or simulated lab says about them."""

import asyncio
import tomllib
from pathlib import Path

import pytest

from frontends.cli import run
from model.cluster.networks import NetworkRole, own_network
from model.errors import Exit, Failure
from model.formats.toml_reader import Report
from model.lab import lab_file
from model.lab.lab import Assumption, LabPool
from model.lab.lab_document import document_of, lab_of
from model.lab.real_cluster import not_emulated
from model.values import replace
from orchestrator.driver.project_record import definition_of
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from tests.model.lab.samples import VALIDATOR, problems

PLAIN = """\
cluster = { name = "REAL", profile = "ws2022" }
node = [{ name = "HV1", memory = "64 GB" }, { name = "HV2", memory = "4 GB" }, { name = "HV3" }]
witness = { kind = "file-share", path = '\\\\fs01.corp.example\\Witness' }
lun = [{ id = 1, size = "1 GiB" }, { id = 2, size = "1 GiB" }]
volume = [{ name = "CSV1", lun = 1 }, { name = "CSV2", lun = 2 }]
vm = [{ name = "SQL", volume = "CSV1", owner = "HV1" }]
"""
EVERY_KEY = (
    PLAIN.replace('"4 GB" }, { name = "HV3"', '"4 GB", failed = true }, { name = "HV3", paused = true')
    .replace("witness = {", 'witness = { failed = true, runs_on = "sql",')
    .replace("lun = 2 }", "lun = 2, failed = true }")
    .replace('owner = "HV1"', 'owner = "HV1", other_volumes = ["CSV2"], startup_memory = "2 GB"')
    + """\
pool = { redundancy = 1 }
cluster_network = [{ name = "LAN" }, { name = "iSCSI", role = "none", failed = true }]
assumption = [{ text = "One.", affects = "site", confirmed = true }]
unknown = [{ text = "Two." }]
"""
)


def test_every_key_is_read_and_written_back() -> None:
    lab = lab_file.parse(EVERY_KEY)
    assert [(node.failed, node.paused) for node in lab.nodes] == [(False, False), (True, False), (False, True)]
    assert (lab.witness_failed, lab.witness_server, lab.failed_luns, lab.pool) == (True, "SQL", (2,), LabPool(1))
    assert (lab.vms[0].unsized_luns, lab.vms[0].role.vm.memory_mb, lab.vms[0].restart_memory_mb) == ((2,), 1024, 2048)
    assert lab.cluster_networks == (
        replace(own_network(0, "LAN"), carries=("witness",)),
        own_network(1, "iSCSI", NetworkRole.NONE),
    )
    assert lab.failed_buses == ("B",)
    assert (lab.assumptions, lab.unknowns) == ((Assumption("One.", ("site",), True),), (Assumption("Two."),))
    assert VALIDATOR.is_valid(tomllib.loads(EVERY_KEY))
    report = Report()
    assert lab_file.read(report, document_of(lab)) == lab
    assert report.problems == []


@pytest.mark.parametrize(
    ("setting", "reserves"),
    [("", [(2048, True), (1024, True), (0, False)]), (", memory_reserve = 0", [(0, False)] * 3)],
)
def test_host_keeps_a_default_reserve_unless_the_file_sets_one(setting: str, reserves: list[tuple[int, bool]]) -> None:
    lab = lab_file.parse(PLAIN.replace('"ws2022"', f'"ws2022"{setting}'))
    for variant in (lab, lab_file.read(Report(), document_of(lab))):
        assert [(node.memory_reserve_mb, node.reserve_assumed) for node in variant.nodes] == reserves


def test_lab_of_a_running_cluster_subtracts_the_reserve_once() -> None:
    cluster = lab_file.parse(PLAIN).definition("id")
    assert lab_of(cluster).definition("id").nodes == cluster.nodes


@pytest.mark.parametrize(("old", "server"), [("REAL", ""), ("SQL", "FS01"), ("HV3", "FS01")])
def test_witness_share_on_a_vm_or_host_is_recognised_by_its_path(old: str, server: str) -> None:
    assert lab_file.parse(PLAIN.replace(old, "FS01")).witness_server == server


FILE_SERVER = """\
[[group]]
name = "Files"
lun = 3
resource = [
    { name = "Address", type = "IP Address", properties = { address = "192.0.2.61" } },
    { name = "FS02", type = "Network Name" },
]
"""


@pytest.mark.parametrize(
    ("host", "server"),
    [("fs02.corp.example", "Files"), ("192.0.2.61", "Files"), ("192.0.2.12", "HV2"), ("192.0.2.62", "")],
)
def test_witness_share_is_recognised_by_the_network_name_or_address_of_its_server(host: str, server: str) -> None:
    text = PLAIN.replace("lun = [", 'lun = [{ id = 3, size = "1 GiB" }, ') + FILE_SERVER
    assert lab_file.parse(text.replace("fs01.corp.example", host)).witness_server == server
    cluster = lab_file.parse(text).definition("id")
    chosen = replace(cluster, settings=replace(cluster.settings, share_path=f"//{host}/Witness"))
    assert lab_of(chosen).witness_server == server


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('["CSV2"]', '["CSV3"]', "there is no volume 'CSV3'"),
        ('"sql"', '"sq"', "did you mean 'SQL'"),
        ('"file-share"', '"cloud"', "only a file share witness has a server"),
        ('kind = "file-share", ', "", "the cluster has no witness"),
        ('"LAN" }', '"LAN", role = "none" }', "no network carries heartbeats"),
        ('"iSCSI"', '"lan"', "already used"),
        ("paused = true", "paused = true, outside = true", "cannot be paused"),
        ("pool =", 'san = { sites = "A" }\npool =', "a pool is on the hosts"),
        ('"site"', '"sites"', "did you mean 'site'"),
        ('"HV3"', '"3"', "mistaken for a node id"),
    ],
)
def test_mistake_is_reported(old: str, new: str, words: str) -> None:
    assert any(words in message for _, message in problems(EVERY_KEY.replace(old, new)))


def test_simulation_says_which_keys_it_ignores(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "lab.toml").write_text(EVERY_KEY)
    assert run(["sim", "run", str(tmp_path / "lab.toml")]) == Exit.OK
    notes = capsys.readouterr().err
    for key in ("HV2, HV3, CSV2, iSCSI, the witness", "startup", "on SQL", "pool"):
        assert key in notes
    assert not_emulated(lab_file.parse(PLAIN)) == []


def test_simulation_uses_names_in_any_script(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    text = PLAIN.replace("SQL", "会計/本番 #1").replace("HV1", "Узел_1").replace("CSV1", "Büro & Co")
    assert VALIDATOR.is_valid(tomllib.loads(text))
    (tmp_path / "lab.toml").write_text(text, encoding="utf-8")
    assert run(["sim", "run", "--facts", str(tmp_path / "lab.toml")]) == Exit.OK
    assert "会計/本番 #1" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["..", "a/b", r"a\\b", "a+b", "a#", "a,b", "a=b", "-a", "a" * 65, "Büro"])
@pytest.mark.parametrize("old", ["SQL", "CSV1"])
def test_processes_refuse_a_name_that_is_not_portable(old: str, name: str) -> None:
    with pytest.raises(Failure, match="starting with a letter or digit"):
        definition_of(lab_file.parse(PLAIN.replace(old, name)))


@pytest.mark.system
def test_lab_with_such_a_name_is_not_started(tmp_path: Path) -> None:
    lab = lab_file.parse(PLAIN.replace("HV3", "Узел"))
    with pytest.raises(Failure, match="'Узел': use a letter"):
        asyncio.run(launcher.up(lab, LabDir(tmp_path / "lab"), launcher.StartOptions(tied=True)))
    assert not (tmp_path / "lab").exists()
