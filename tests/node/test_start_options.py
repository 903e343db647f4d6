"""Invalid start options of a node process are rejected with a reason and a remedy."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from model.formats import canonical_json
from sim.faults.run_seed import Plan

pytestmark = pytest.mark.system


def node(folder: Path, *options: str, **fields: object) -> subprocess.CompletedProcess[str]:
    """Run the only node of a cluster with options that it is expected to reject."""
    definition = folder / "cluster.json"
    definition.write_bytes(canonical_json.dump(Plan(nodes=1, vms=0, witness=False, paths=0).definition()))
    config = {"definition": definition, "node": 1, "data": folder / "hv1", "genesis_marker": folder / "marker"}
    file = folder / "node.json"
    file.write_text(json.dumps(config | fields, default=str))
    command = [sys.executable, "-m", "node", "--config", str(file), "--log", str(folder / "log"), *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize(
    ("options", "fields", "message"),
    [
        (("-fq", "-pq"), {}, "cannot be combined with --prevent-quorum"),
        (("--force-quorum", "--rejoin-empty"), {}, "cannot be combined with --rejoin-empty"),
        ((), {"paths": {"A": {"transport": "usb", "address": ["array", 1]}}}, "'usb'"),
        ((), {"paths": {"Storage-A": {"transport": "iscsi", "address": ["array", 1]}}}, "use at most 6 letters"),
        ((), {"port": 65536}, "<= 65535"),
        ((), {"peer": {}}, "unknown field `peer`"),
        ((), {"peers": {"2": ["other", 1]}}, "expected addresses for none, but found them for 2"),
    ],
)
def test_invalid_options_exit_with_status_2_and_write_nothing(
    tmp_path: Path, options: tuple[str, ...], fields: dict[str, object], message: str
) -> None:
    done = node(tmp_path, *options, **fields)
    assert done.returncode == 2
    assert message in done.stderr
    assert not (tmp_path / "hv1").exists()


def test_node_with_wiped_disk_cannot_force_quorum(tmp_path: Path) -> None:
    """It has no database for the other nodes to adopt."""
    (tmp_path / "marker").write_text("it was part of the cluster before its disk was lost")
    done = node(tmp_path, "--force-quorum")
    assert done.returncode == 2
    assert "cannot force quorum on HyperV-1: its store is empty" in done.stderr
    assert "start this one without --force-quorum to let it join" in done.stderr
