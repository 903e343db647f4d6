"""A new lab starts no VM whose memory does not fit on its volume."""

from pathlib import Path

import pytest

from analysis.assess.result import Verdict
from model.errors import Exit
from model.lab import first_start
from model.lab.lab_file import parse
from tests.analysis.assess.designs import result_of
from tests.support.hvc import Hvc


def lab_text(*vms: str) -> str:
    """Return a lab whose VMs have these keys, and each a disk of 3 GiB on a volume of 10 GiB."""
    tables = (f'[[vm]]\nname = "V{at}"\nvolume = "CSV"\nsize = "3 GiB"\n{keys}\n' for at, keys in enumerate(vms, 1))
    return """
    cluster = { name = "SPACE", timing = "lab" }
    node = [{ name = "H1" }, { name = "H2" }, { name = "H3" }]
    lun = [{ id = 1, size = "10 GiB" }]
    volume = [{ name = "CSV", lun = 1 }]
    """ + "".join(tables)


@pytest.mark.parametrize(
    ("vms", "is_short", "crowded"),
    [
        (['memory = "6 GiB"'], False, []),
        (['memory = "8 GiB"'], True, ["CSV"]),
        (['memory = "8 GiB"\ndynamic_disk = true'], False, []),
        (['memory = "8 GiB"\npriority = "no-auto-start"'], False, []),
        (['memory = "3 GiB"'] * 2, False, ["CSV"]),
        (['memory = "64 GiB"'], False, ["CSV"]),
    ],
)
def test_design_survives_only_if_each_vm_can_start(vms: list[str], is_short: bool, crowded: list[str]) -> None:
    lab = parse(lab_text(*vms))
    assert (bool(first_start.shortage(lab)), first_start.crowded_volumes(lab)) == (is_short, crowded)
    assert result_of(lab, "host H1").verdict is (Verdict.NOT_ASSESSED if is_short else Verdict.SURVIVES)


@pytest.mark.system
def test_lab_whose_vm_cannot_start_is_not_created(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(lab_text('memory = "8 GiB"'))
    for options in ((), ("--dry-run",)):
        refused = hvc("up", "lab.toml", *options)
        assert (refused.returncode, "V1" in refused.stderr) == (Exit.REFUSED, True)
    assert "SPACE" not in hvc("labs").stdout
