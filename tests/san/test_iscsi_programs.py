"""The array's iSCSI portals under programs that nobody here wrote."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from orchestrator.disks import vhd_file
from tests.node.rhs.boot_image import boot_image
from tools.iscsi_conformance import BLOCKS, TARGET, UNITS, array, judged, suite

pytestmark = pytest.mark.timeout(300)


def needs(program: str, package: str) -> None:
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed (package {package})")


async def run(*command: str) -> str:
    """A program that must succeed; what it printed."""

    def go() -> str:
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, f"{command[0]}: {done.stderr}"
        return done.stdout

    return await asyncio.to_thread(go)


async def test_no_test_of_libiscsis_suite_fails(tmp_path: Path) -> None:
    """Conformance: every family, on a thin unit with a removable medium, over two portals."""
    needs("iscsi-test-cu", "libiscsi-bin")
    async with array(tmp_path) as (one, two):
        found = await asyncio.to_thread(suite, one, 1, two, "ALL")
    assert found.failed == {}
    assert len(found.passed) >= 213
    assert len(found.passed) + len(found.skipped) == 230


def test_what_the_suite_says_is_read_test_by_test() -> None:
    """The tool counts what it skips as passed; we do not."""
    text = """
Suite: Read10
  Test: Simple ...passed
  Test: Protect ...    [SKIPPED] No protection.
passed
  Test: Ends ...    [FAILED] READ10 failed.
FAILED
    1. test.c:1  - CU_ASSERT_EQUAL(ret,0)
  Test: Loud ...    [FAILED] a word on the way
passed
Run Summary:    Type  Total
"""
    found = judged(text)
    assert found.passed == ["Read10.Simple", "Read10.Loud"]
    assert found.skipped == {"Read10.Protect": "No protection."}
    assert list(found.failed) == ["Read10.Ends"]


async def test_discovery_and_inquiry(tmp_path: Path) -> None:
    """iscsi-ls and iscsi-inq: the target, its portals, its units."""
    needs("iscsi-ls", "libiscsi-bin")
    async with array(tmp_path) as (one, two):
        listed = await run("iscsi-ls", "-s", f"iscsi://127.0.0.1:{one}")
        assert {f"Target:{TARGET} Portal:127.0.0.1:{one},1", f"Target:{TARGET} Portal:127.0.0.1:{two},2"} <= set(
            listed.splitlines()
        )
        assert listed.count("Type:DIRECT_ACCESS") == 2 * len(UNITS)
        pages = await run("iscsi-inq", "-e", "1", "-c", "0", f"iscsi://127.0.0.1:{one}/{TARGET}/1")
        assert "Page:0xb2 LOGICAL_BLOCK_PROVISIONING" in pages


async def test_a_further_target_shows_what_it_is_to_show(tmp_path: Path) -> None:
    """Several targets: the LUNs of the others are not there, and sessions of one initiator with both do not meet."""
    needs("qemu-io", "qemu-utils, qemu-block-extra")
    needs("iscsi-ls", "libiscsi-bin")
    other = "iqn.2026-01.lab.hvcluster:backup"
    async with array(tmp_path, f"--target={other}=2") as (one, _):
        listed = (await run("iscsi-ls", "-s", f"iscsi://127.0.0.1:{one}")).splitlines()
        heads = [at for at, line in enumerate(listed) if line.startswith(f"Target:{other} ")]
        assert sorted(listed[at][-4:] for at in heads) == [",257", ",258"], "portal groups of its own"
        assert [listed[at + 1][:6] for at in heads] == ["Lun:2 ", "Lun:2 "]
        assert sum(line.startswith("Lun:1 ") for line in listed) == 2, "the array's own target shows both"
        hidden, shown, same = (f"iscsi://127.0.0.1:{one}/{at}" for at in (f"{other}/1", f"{other}/2", f"{TARGET}/2"))
        with pytest.raises(AssertionError, match="LOGICAL_UNIT_NOT_SUPPORTED"):
            await run("qemu-io", "-f", "raw", "-c", "read 0 4k", hidden)
        image = tmp_path / "image.raw"
        image.write_bytes(bytes(range(256)) * 4096)
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), shown)
        assert "identical" in await run("qemu-img", "compare", "-f", "raw", "-F", "raw", shown, same)


async def test_qemu_reads_what_it_wrote(tmp_path: Path) -> None:
    """qemu-img: convert, compare, check; an image goes onto a unit and comes back the same."""
    needs("qemu-img", "qemu-utils, qemu-block-extra")
    image, back = tmp_path / "image.raw", tmp_path / "back.raw"
    image.write_bytes(b"".join(bytes((at % 251,)) * 4096 for at in range(512)) + bytes(102_760_448))
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/2"
        assert "104857600" in await run("qemu-img", "info", "-f", "raw", unit)
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), unit)
        assert "identical" in await run("qemu-img", "compare", "-f", "raw", "-F", "raw", str(image), unit)
        await run("qemu-img", "convert", "-f", "raw", "-O", "raw", unit, str(back))
    assert back.read_bytes() == image.read_bytes()


async def test_qemu_reads_writes_and_discards(tmp_path: Path) -> None:
    """qemu-io: what is written is there, what is discarded is zeros, and its neighbours stay as they are."""
    needs("qemu-io", "qemu-utils, qemu-block-extra")
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/1"
        said = await run(
            *("qemu-io", "-f", "raw", "-c", "write -P 0xa5 1M 256k", "-c", "write -z 1344k 64k", "-c", "flush"),
            *("-c", "read -P 0xa5 1M 256k", "-c", "read -P 0 1344k 64k", "-c", "discard 1M 128k"),
            *("-c", "read -P 0 1M 128k", "-c", "read -P 0xa5 1152k 128k", unit),
        )
        assert "failed" not in said
        assert said.count("bytes at offset") == 7
        mapped = json.loads(await run("qemu-img", "map", "--output=json", "-f", "raw", unit))
    assert next(row["start"] for row in mapped if row["data"]) == 1152 << 10, "what was discarded is not mapped"


async def test_qemu_keeps_an_image_of_its_own_on_a_unit(tmp_path: Path) -> None:
    """qemu-img check: a format with tables that a lost or misplaced write would break."""
    needs("qemu-img", "qemu-utils, qemu-block-extra")
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/2"
        await run("qemu-img", "create", "-f", "qcow2", unit, "64M")
        await run("qemu-io", "-f", "qcow2", "-c", "write -P 7 3M 5M", "-c", "write -P 8 60M 1M", unit)
        assert "No errors were found" in await run("qemu-img", "check", "-f", "qcow2", unit)
        assert "failed" not in await run("qemu-io", "-f", "qcow2", "-c", "read -P 8 60M 1M", unit)


async def test_a_unit_that_holds_a_vhd_is_one_to_others(tmp_path: Path) -> None:
    """The disks of VMs lie on their LUNs as fixed VHDs: a stranger opens one over iSCSI and has its exact size."""
    needs("qemu-img", "qemu-utils, qemu-block-extra")
    file, back = tmp_path / "D1.vhd", tmp_path / "back.raw"
    size = (BLOCKS - 1) * 512
    vhd_file.create(file, size)
    with file.open("r+b") as opened:
        opened.write(b"first")
        opened.seek(size - 4)
        opened.write(b"last")
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/1"
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(file), unit)
        assert json.loads(await run("qemu-img", "info", "-f", "vpc", "--output=json", unit))["virtual-size"] == size
        await run("qemu-img", "convert", "-f", "vpc", "-O", "raw", unit, str(back))
    assert back.read_bytes() == file.read_bytes()[:size]


async def test_one_unit_is_copied_onto_another(tmp_path: Path) -> None:
    """iscsi-dd: fifty reads at a time, and a write in another session for each that is answered."""
    needs("iscsi-dd", "none of Debian's; an example in libiscsi's sources")
    image, back = tmp_path / "image.raw", tmp_path / "back.raw"
    image.write_bytes(b"".join(number.to_bytes(512, "big") for number in range(BLOCKS)))
    async with array(tmp_path) as (one, two):
        source, copy = (f"iscsi://127.0.0.1:{port}/{TARGET}/{unit}" for port, unit in ((one, 1), (two, 2)))
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), source)
        await run("iscsi-dd", "-6", "-s", source, "-d", copy)
        await run("qemu-img", "convert", "-f", "raw", "-O", "raw", copy, str(back))
    assert back.read_bytes() == image.read_bytes()


async def test_a_machine_boots_from_a_unit_and_goes_on_where_it_was(tmp_path: Path) -> None:
    """A guest of QEMU's boots from iscsi:// and writes there; its disk outlives the machine and the array's process."""
    needs("qemu-img", "qemu-utils, qemu-block-extra")
    needs("qemu-system-x86_64", "qemu-system-x86")
    image = tmp_path / "boot.raw"
    image.write_bytes(boot_image())
    for starts in ((1, 2), (3,)):
        async with array(tmp_path) as (one, two):
            if 1 in starts:
                unit = f"iscsi://127.0.0.1:{one}/{TARGET}/2"
                await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), unit)
            for number in starts:
                unit = f"iscsi://127.0.0.1:{two if number == 2 else one}/{TARGET}/2"
                assert (await run(*machine(unit))).split() == ["boot", str(number)]


def machine(disk: str) -> list[str]:
    """A PC without a display or a network, emulated in software, that ends when it resets itself."""
    return [
        *("qemu-system-x86_64", "-machine", "pc,accel=tcg", "-m", "16", "-no-reboot", "-net", "none"),
        *("-display", "none", "-monitor", "none", "-serial", "stdio", "-drive", f"file={disk},format=raw,if=ide"),
    ]
