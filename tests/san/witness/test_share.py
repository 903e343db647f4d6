"""The storage of the witness server."""

import contextlib
import os
from pathlib import Path

import pytest

from model.storage.witness_file import NO_FILE, ShareOutcome, WriteFile
from san.witness.share import Share


@pytest.mark.parametrize("power_loss_safe", [True, False])
def test_first_write_syncs_only_if_power_loss_safe(
    power_loss_safe: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a busy disk, one fsync can outlast a lab's arbitration, and the witness would stay offline."""
    synced: list[int] = []
    monkeypatch.setattr(os, "fsync", synced.append)
    with contextlib.closing(Share(tmp_path, power_loss_safe)) as share:
        assert share.execute("c0ffee", WriteFile(b"tag", NO_FILE)).outcome is ShareOutcome.DONE
    assert bool(synced) is power_loss_safe
