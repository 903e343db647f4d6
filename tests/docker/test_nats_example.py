"""docs/how-to/data-loss.md: the example loses acknowledged writes, and one setting cures that."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.docker import engine
from tests.docker.guest_programs import MISSING
from tests.support.hvc import Hvc

TIMEOUT_S = 3600

pytestmark = [
    pytest.mark.system,
    pytest.mark.nightly,
    pytest.mark.timeout(2 * TIMEOUT_S),
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]


@pytest.mark.parametrize("syncs", [False, True], ids=["default", "sync always"])
def test_jetstream_loses_writes_unless_it_syncs(docker_engine: None, tmp_path: Path, syncs: bool) -> None:
    folder = shutil.copytree(engine.ROOT / "examples" / "nats", tmp_path / "nats")
    if syncs:
        settings = folder / "nats.conf"
        settings.write_text(settings.read_text().replace("# sync_interval", "sync_interval"))
    hvc = Hvc(folder, cold=True)
    try:
        for command in (("vhd", "build", ".", "nats.vhdx"), ("up", "--trust")):
            done = hvc(*command, timeout=TIMEOUT_S)
            assert done.returncode == 0, done.stderr
        done = hvc("chaos", "--client", "client.py", "--json", timeout=TIMEOUT_S)
    finally:
        hvc("down", "--purge")
    application = json.loads(done.stdout)["application"]
    if syncs:
        assert done.returncode == 0, done.stderr + done.stdout
        assert application["acknowledged"] >= 500
    else:
        assert done.returncode == 1, done.stderr + done.stdout
        assert application["lost"]
