"""No lab with a planted defect passes `hvc chaos` with default options, or the replay of that run."""

import json
from dataclasses import dataclass
from pathlib import Path

import pytest

from model.errors import Exit
from runs.verdict.availability import FAILS_OVER, SERVED
from runs.verdict.conduct import EXPECTED, REPLAYED
from runs.verdict.design import SURVIVES
from runs.verdict.writers import ONE_WRITER
from runs.verdict.writes import NO_LOSS
from tests.conftest import nightly
from tests.echo_guest import ECHO_IMAGE
from tests.support.hvc import Hvc
from tests.support.lab import Lab

pytestmark = [pytest.mark.system, pytest.mark.independent]

RUN_S = 400
TWO_HOSTS = '{ name = "HV1" }, { name = "HV2" }'
SMALL_SPARE = '{ name = "HV1", memory = "64 GB" }, { name = "HV2", memory = "24 GB" }'
WITNESS = "witness = { lun = 1 }"


def vm(name: str, *settings: str, owner: str = "HV1") -> str:
    return "{ " + ", ".join([f'name = "{name}", volume = "Volume1", owner = "{owner}"', *settings]) + " }"


@dataclass(frozen=True)
class PlantedDefect:
    """A lab, and the check whose text must have the `reason`. If `in_code`, planted/sitecustomize.py has the defect."""

    check: str
    reason: str
    vms: tuple[str, ...] = (vm("Db"),)
    hosts: str = TWO_HOSTS
    more: str = WITNESS
    prepare: tuple[str, ...] = ()
    in_code: bool = False
    status: Exit = Exit.FAILED

    @property
    def lab_file(self) -> str:
        lines = [
            'cluster = { name = "PLANTED", timing = "lab" }',
            'lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }]',
            "san = { paths = 2 }",
            'volume = [{ name = "Volume1", lun = 2 }]',
            f"node = [{self.hosts}]",
            f"vm = [{', '.join(self.vms)}]",
        ]
        return "\n".join([*lines, self.more])


DEFECTS = {
    "no spare memory": PlantedDefect(FAILS_OVER, "free", (vm("Db", 'memory = "32 GB"'),), SMALL_SPARE),
    "memory for only one of two VMs": PlantedDefect(
        FAILS_OVER, "free", (vm("Db", 'memory = "16 GB"'), vm("Web", 'memory = "16 GB"')), SMALL_SPARE
    ),
    "a failover displaces another VM": PlantedDefect(
        FAILS_OVER,
        "Web cannot run",
        (vm("Db", 'memory = "16 GB", priority = "high"'), vm("Web", 'memory = "16 GB", priority = "low"', owner="HV2")),
        SMALL_SPARE,
    ),
    "no other possible owner": PlantedDefect(
        FAILS_OVER, "possible owner", (vm("Db"), vm("Web"), vm("Pinned", 'possible = ["HV2"]', owner="HV2"))
    ),
    "a rule keeps two VMs apart": PlantedDefect(
        FAILS_OVER,
        "Apart",
        (vm("Db"), vm("Web", owner="HV2")),
        more=WITNESS + '\naffinity = [{ name = "Apart", kind = "different-node", groups = ["Db", "Web"] }]',
    ),
    "the VM is not clustered": PlantedDefect(FAILS_OVER, "not clustered", (vm("Db", "clustered = false"),)),
    "the VM does not start by itself": PlantedDefect(
        FAILS_OVER, "No Auto Start", prepare=("set", "group", "Db", "priority=no-auto-start")
    ),
    "two hosts without a witness": PlantedDefect(SURVIVES, "Db was still down", more=""),
    "one host": PlantedDefect(SURVIVES, "Db was still down", hosts='{ name = "HV1" }', more=""),
    "fencing is disabled": PlantedDefect(ONE_WRITER, "without a registered cluster key", in_code=True),
    "the array drops a write": PlantedDefect(NO_LOSS, "are lost", in_code=True),
    "the application drops writes": PlantedDefect(NO_LOSS, "are lost", in_code=True),
    "the application dies on another host": PlantedDefect(SERVED, "licence", in_code=True),
    "no VM runs": PlantedDefect(SERVED, "no running VM", prepare=("offline", "Db"), status=Exit.INCONCLUSIVE),
    "a blind client": PlantedDefect(
        SERVED,
        "no request has reached its guest",
        (vm("Db", 'memory = "32 MiB", image = "echo.raw", ports = [7]'),),
        status=Exit.INCONCLUSIVE,
    ),
}
USUAL = "no spare memory"
WITH_IMAGE = "a blind client"


def unmet_checks(output: str) -> dict[str, str]:
    checks = json.loads(output)["checks"]
    return {check["name"]: check["text"] for check in checks if check["outcome"] in ("failed", "inconclusive")}


@pytest.mark.parametrize(
    "name",
    [
        USUAL,
        pytest.param(WITH_IMAGE, marks=[pytest.mark.nightly, pytest.mark.needs("qemu-system-x86_64")]),
        *nightly(*(name for name in DEFECTS if name not in (USUAL, WITH_IMAGE))),
    ],
)
def test_defect_is_named_by_the_run_and_its_replay_does_not_pass(name: str, tmp_path: Path) -> None:
    defect = DEFECTS[name]
    (tmp_path / "echo.raw").write_bytes(ECHO_IMAGE)
    hvc = Hvc(tmp_path, cold=True)
    if defect.in_code:
        hvc.environment |= {"PYTHONPATH": str(Path(__file__).with_name("planted")), "PLANTED_DEFECT": name}
    lab = Lab(hvc, "PLANTED", defect.lab_file)
    try:
        started = hvc("up", "--trust", "PLANTED.toml")
        assert started.returncode == Exit.OK, started.stderr
        if defect.prepare:
            lab.ok(*defect.prepare)
        run = hvc("chaos", "--json", "--save=run.toml", timeout=RUN_S)
    finally:
        lab.run("down", "--purge", "--turn-off")
    assert run.returncode == defect.status, run.stderr + run.stdout
    assert defect.reason in unmet_checks(run.stdout).get(defect.check, ""), run.stdout
    replay = hvc("run", "--json", "run.toml", timeout=RUN_S)
    assert replay.returncode == defect.status, replay.stderr + replay.stdout
    replayed_check = EXPECTED if defect.check == SURVIVES else defect.check  # only the run compares with `hvc assess`
    assert (REPLAYED if name == WITH_IMAGE else replayed_check) in unmet_checks(replay.stdout), replay.stdout
