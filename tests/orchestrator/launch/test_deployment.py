"""Every process of a lab gets a configuration that it accepts, wherever it runs."""

import argparse
from pathlib import Path

import pytest

from model.cluster.vocabulary import LunId
from model.lab import lab_file
from node import options
from orchestrator.demos import lab_files
from orchestrator.driver.state import LabDir
from orchestrator.launch import plan
from runtime.process import config
from runtime.process.config import ArrayConfig, BadConfig, LunMask


def planned(folder: Path, text: str) -> LabDir:
    directory = LabDir(folder / "DEMO")
    directory.make()
    plan.runtime_of(lab_file.parse(text, str(folder / "lab.toml")), directory, False, 0, 0, "")
    return directory


def node_setup(file: Path) -> options.NodeSetup:
    return options.validate(options.build_parser().parse_args([config.OPTION, str(file)]))


def test_guest_node_reaches_its_peer_through_the_hosts_switch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HVC_DISK", "http://disk")
    directory = planned(tmp_path, lab_files.BOTH)
    host = node_setup(directory.config("HyperV-1"))
    guest = node_setup(directory.nested_dirs()[0].config("G1"))
    switch = config.load(config.SwitchConfig, directory.config("switch"))
    assert (host.system_disk, set(host.programs)) == ("", {"G1", "G2"})
    assert (guest.system_disk, guest.config.port) == ("http://disk", 0)
    assert [peer.port for peer in guest.config.peers.values()] == [switch.ports["G2"]]


def test_portal_of_the_lab_file_reaches_the_array(tmp_path: Path) -> None:
    (tmp_path / "chap").write_text("host1 twelve-letters\n")
    portal = '[iscsi]\nluns = [2]\ninitiators = ["iqn.2026-01.lab:x"]\nchap = "chap"\n'
    array = config.load(ArrayConfig, planned(tmp_path, lab_files.HOST_CLUSTER + portal).config("san"))
    assert array.masks[-1] == LunMask((LunId(2),), ("iqn.2026-01.lab:x",))
    assert (len(array.iscsi_ports), array.chap) == (1, tmp_path / "chap")


def test_flag_replaces_only_its_own_field_and_is_checked(tmp_path: Path) -> None:
    file = tmp_path / "array.json"
    config.save(file, ArrayConfig(data=tmp_path, aptpl=False))
    flags = argparse.Namespace(config=file, aptpl=None, power_loss_safe=False)
    assert config.from_arguments(ArrayConfig, flags) == ArrayConfig(data=tmp_path, aptpl=False, power_loss_safe=False)
    with pytest.raises(BadConfig, match="65535"):
        config.from_arguments(ArrayConfig, argparse.Namespace(config=file, ports=[65536]))
    with pytest.raises(BadConfig, match="--data or --config"):
        config.from_arguments(ArrayConfig, argparse.Namespace(config=None))
