"""PostgreSQL in a real VM, through every kind of fault. The first run builds its image, which downloads packages."""

from pathlib import Path

from model import operations as op
from model.lab import lab_file
from orchestrator.clients.postgres import BOOT_S, Writer, connect, run_in_guest
from orchestrator.disks import exports, images
from orchestrator.driver.state import LabDir
from orchestrator.images import postgres, programs
from orchestrator.images.build import ROOT_START
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform
from tests.support.hvc import Hvc
from tests.support.postgres_lab import MARKS, Database
from tests.support.timing import REAL_VM_DETECTION_S, patient

pytestmark = MARKS

LAB = """
cluster = {{ name = "POSTGRES", time_scale = 0.25 }}
properties = {{ failover_threshold = 100, guest_disk_timeout_ms = 240000 }}
node = [{{ name = "HV-1" }}, {{ name = "HV-2" }}, {{ name = "HV-3" }}]
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "2 GiB" }}]
witness = {{ lun = 1 }}
volume = [{{ name = "Volume1", lun = 2 }}]

[[vm]]
name = "DB"
volume = "Volume1"
image = "{image}"
ports = [5432]
memory = "256 MiB"
offline_action = "shutdown"
"""


async def test_synchronous_commits_survive_every_fault_and_asynchronous_ones_do_not(tmp_path: Path) -> None:
    lab = lab_file.parse(patient(LAB.format(image=postgres.image(print)), REAL_VM_DETECTION_S))
    async with launcher.tied(lab, LabDir(tmp_path / "lab")) as driver, Observer(driver) as observer:
        await images.install(observer, lab)
        await observer.until_healthy(BOOT_S)
        address = (await driver.addresses()).ports["DB"][postgres.PORT]
        database = Database(observer, Writer(address))
        async with database.client.writing():
            await inject_all_faults(database)
        assert await database.client.lost() == []

        async with await connect(address) as connection:
            await connection.execute("ALTER ROLE postgres SET synchronous_commit = off")
            await connection.execute("ALTER SYSTEM SET wal_writer_delay = '10s'")  # so that no kill follows a flush
            await connection.execute("SELECT pg_reload_conf()")
        database = Database(observer, Writer(address, first_row=10**9))
        async with database.client.writing():
            await database.settled()
            await database.kill_owner()
        assert await database.client.lost()

        check = "pg_amcheck --host /tmp --all --install-missing --heapallindexed --parent-check"
        assert await run_in_guest(address, check) == ""
        await perform(observer, op.Offline("DB"))
        await exports.export(observer, "DB", tmp_path / "DB.vhd")
    programs.run("check the file system", "e2fsck", "-f", "-n", f"{tmp_path / 'DB.vhd'}?offset={ROOT_START}")


async def inject_all_faults(database: Database) -> None:
    """Ten kills of the running VM, two of them during a migration; two kills of a target; six whole migrations."""
    await database.settled()
    for _ in range(6):
        async with database.without_reconnecting():
            await perform(database.observer, op.Move("DB", await database.next_node()))
    async with database.without_reconnecting():
        await database.cut_each_path()
        await database.restart_array()
    await database.freeze_owner()
    for _ in range(8):
        await database.kill_owner()
    assert any([await database.interrupt_migration(kill_source=source) for source in (True, False, True, False)])


def test_demo_passes_its_checks_and_cleans_up(tmp_path: Path) -> None:
    done = Hvc(tmp_path)("demo", "postgres", timeout=1800)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "PASS  0 of " in done.stdout
    assert not any((tmp_path / "state" / "hvcluster").iterdir())
