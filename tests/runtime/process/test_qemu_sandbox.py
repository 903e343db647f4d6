"""QEMU gets its seccomp filter unless it says that it has none."""

from pathlib import Path

import pytest

from runtime.process import qemu


@pytest.mark.parametrize(
    ("script", "expected"),
    [("exit 0", True), ("echo '-sandbox support is not enabled' >&2; exit 1", False), ("exit 1", True)],
)
def test_sandbox_is_left_out_only_if_qemu_rejects_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, expected: bool
) -> None:
    program = tmp_path / "qemu"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o700)
    monkeypatch.setattr(qemu, "PROGRAM", str(program))
    monkeypatch.setattr(qemu, "has_sandbox", qemu.has_sandbox.__wrapped__)
    assert ("-sandbox" in qemu.machine("tcg")) == expected


def test_qemu_of_a_guest_may_not_start_programs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(qemu, "has_sandbox", lambda: True)
    arguments = qemu.machine("tcg")
    assert "spawn=deny" in arguments[arguments.index("-sandbox") + 1].split(",")
