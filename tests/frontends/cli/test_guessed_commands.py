"""What users of Docker, kubectl and Proxmox type before they read any help, on the default lab."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from model.lab.template import render
from orchestrator.observe.tables.array_status import LISTINGS
from orchestrator.observe.tables.inventory import NOUNS
from tests.support.hvc import Hvc
from tests.support.timing import patient

pytestmark = pytest.mark.system

WORKING = {
    "ps": "HyperV-3",
    "ls": "D1",
    "get nodes": "HyperV-3",
    "get vms -o json": '"owner": "HyperV-',
    "get vm D1": "Online",
    "describe vm D1": "came online",
    "inspect D1": "came online",
    "logs HyperV-1": "HyperV-1",
    "vm list": "D1",
    "node ls": "HyperV-3",
    "version": "hvc 0.",
    "top": "HyperV-3",
    "drain HyperV-1": "is drained",
    "kill HyperV-3": "HyperV-3 killed",
}
"""Each guess, with a part of its output."""
REFUSED = {
    "start D1": "`hvc online`",
    "stop D1": "`hvc offline`",
    "restart HyperV-2": "`hvc kill NAME` and `hvc start NAME`",
    "migrate D1 HyperV-2": "`hvc move`",
    "uncordon HyperV-1": "`hvc resume`",
    "exec -it D1 -- hostname": "`hvc exec VM -- COMMAND`",
}
"""Each guess, with the command that its error names."""


def ok(hvc: Hvc, line: str) -> str:
    done = hvc(*line.split())
    assert done.returncode == Exit.OK, (line, done.stderr)
    return done.stdout


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient(render("GUESSES", "lab.toml")))
    try:
        ok(hvc, "up")
        yield hvc
    finally:
        hvc("down", "--purge")


def test_guess_works_or_names_the_right_command(hvc: Hvc) -> None:
    for line, remedy in REFUSED.items():
        done = hvc(*line.split())
        assert done.returncode != Exit.OK, line
        assert remedy in done.stderr, line
    for line, output in WORKING.items():
        assert output in ok(hvc, line), line


def test_json_has_no_windows_names_and_a_key_for_each_column(hvc: Hvc) -> None:
    for line in ("add volume 7", "add checkpoint D1", "set groupset First --new --add D1"):
        ok(hvc, line)
    for noun in (*NOUNS, *LISTINGS):
        table = NOUNS.get(noun) or LISTINGS[noun]
        command = f"get {noun.replace('-', ' --', 1)}"
        rows = json.loads(ok(hvc, f"{command} --json"))
        assert len(ok(hvc, f"{command} -o wide").splitlines()[0].split()) == len(table.columns + table.wide)
        for row in rows:
            assert all(key.islower() for key in row), noun
            assert {column.key for column in table.columns + table.wide} <= row.keys(), noun
    (vm,) = json.loads(ok(hvc, "get vm --json"))
    assert vm.keys() - json.loads(ok(hvc, "status --json"))["groups"][0].keys() == {"settings"}
    for column in ("owner", "OwnerNode"):
        assert ok(hvc, f"get vm -o name --where {column}={vm['owner']}") == "D1\n"
        assert ok(hvc, f"get vm -o name --where {column}=nobody") == ""


def test_names_from_compose_select_links_and_networks(hvc: Hvc) -> None:
    def cut_links() -> list[list[str]]:
        return [fault["links"] for fault in json.loads(ok(hvc, "get node hyperv-3 --json"))[0]["link_faults"]]

    for name, link in {"heartbeat-a": "bus:A", "bus-b": "bus:B", "storage": "array", "clients": "network"}.items():
        ok(hvc, f"cut hyperv-3 {name}")
        assert cut_links() == [[link]]
        ok(hvc, f"heal hyperv-3 {name}")
        assert cut_links() == []
    assert hvc("cut", "hyperv-3", "heartbeat-c").returncode == Exit.NOT_FOUND
    ok(hvc, "set network heartbeat-b --metric 7")
    assert [row["metric"] for row in json.loads(ok(hvc, "get network bus-b B --json"))] == [7]


def test_fault_checks_all_targets_before_it_takes_each(hvc: Hvc) -> None:
    ok(hvc, "add vm Web")
    misspelt = hvc("break", "vm", "D1", "Wbe")
    assert (misspelt.returncode, misspelt.stdout) == (Exit.NOT_FOUND, "")
    assert len(ok(hvc, "break vm D1 Web --json").splitlines()) == 2
    ok(hvc, "kill hyperv-2 hyperv-3")
    assert hvc("wipe", "hyperv-2", "array").returncode == Exit.NOT_FOUND
    assert ok(hvc, "wipe hyperv-2 hyperv-3").count("erased") == 2
    partly = hvc("start", "hyperv-1", "hyperv-2", "hyperv-3")
    assert (partly.returncode, partly.stdout.count("started")) == (Exit.REFUSED, 2)
    assert "HyperV-1 is already running" in partly.stderr


def test_log_takes_the_tail_option_of_docker(hvc: Hvc) -> None:
    whole = ok(hvc, "logs D1").splitlines()
    assert len(whole) > 1
    assert ok(hvc, "logs D1 --tail 1").splitlines() == whole[-1:]


def test_link_fault_takes_several_nodes_and_checks_all_before_the_first(hvc: Hvc) -> None:
    def affected_nodes() -> list[str]:
        return [node["name"] for node in json.loads(ok(hvc, "get node --json")) if node["link_faults"]]

    without_link = hvc("cut", "hyperv-1", "hyperv-2")
    assert without_link.returncode == Exit.USAGE
    assert "`hvc cut hyperv-1 route:hyperv-2`" in without_link.stderr
    assert hvc("cut", "hyperv-1", "hyperv-2", "route:hyperv-2").returncode == Exit.NOT_FOUND
    assert affected_nodes() == []
    ok(hvc, "cut hyperv-2 3 bus:A")
    assert affected_nodes() == ["HyperV-2", "HyperV-3"]
    ok(hvc, "degrade hyperv-1 hyperv-2 storage --delay 1ms")
    ok(hvc, "heal hyperv-2 hyperv-3")
    assert affected_nodes() == ["HyperV-1"]


def test_status_does_not_call_a_node_joining_that_is_cut_off(hvc: Hvc) -> None:
    ok(hvc, "kill hyperv-3")
    ok(hvc, "cut hyperv-3 bus")
    hvc("start", "hyperv-3")
    (row,) = (line for line in hvc("status").stdout.splitlines() if line.startswith("HyperV-3"))
    assert "cut off" in row
    assert "JOINING" not in row
