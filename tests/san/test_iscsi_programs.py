"""The array's iSCSI portals, tested with third-party programs."""

import asyncio
import json
from pathlib import Path

import pytest

from orchestrator.images import vhd_file
from tests.boot_image import boot_image
from tests.support.programs import run
from tools.bench.iscsi_conformance import BLOCKS, TARGET, UNITS, array, parse_output, suite

pytestmark = pytest.mark.system


@pytest.mark.needs("iscsi-test-cu")
async def test_libiscsi_conformance_suite_passes(tmp_path: Path) -> None:
    """All test families, on a thin LUN with a removable medium, over two portals."""
    async with array(tmp_path) as (one, two):
        found = await asyncio.to_thread(suite, one, 1, two, "ALL")
    assert found.failed == {}
    assert len(found.passed) >= 213
    assert len(found.passed) + len(found.skipped) == 230


def test_suite_output_parser_separates_skipped_from_passed() -> None:
    """iscsi-test-cu itself reports skipped tests as passed."""
    text = """
Suite: Read10
  Test: Simple ...passed
  Test: Protect ...    [SKIPPED] No protection.
passed
  Test: Ends ...    [FAILED] READ10 failed.
FAILED
    1. test.c:1  - CU_ASSERT_EQUAL(ret,0)
  Test: Loud ...    [FAILED] an intermediate message
passed
Run Summary:    Type  Total
"""
    found = parse_output(text)
    assert found.passed == ["Read10.Simple", "Read10.Loud"]
    assert found.skipped == {"Read10.Protect": "No protection."}
    assert list(found.failed) == ["Read10.Ends"]


@pytest.mark.smoke
@pytest.mark.needs("iscsi-ls")
async def test_discovery_and_inquiry(tmp_path: Path) -> None:
    """iscsi-ls and iscsi-inq list the target, its portals and its LUNs."""
    async with array(tmp_path) as (one, two):
        listed = await run("iscsi-ls", "-s", f"iscsi://127.0.0.1:{one}")
        assert {f"Target:{TARGET} Portal:127.0.0.1:{one},1", f"Target:{TARGET} Portal:127.0.0.1:{two},2"} <= set(
            listed.splitlines()
        )
        assert listed.count("Type:DIRECT_ACCESS") == 2 * len(UNITS)
        pages = await run("iscsi-inq", "-e", "1", "-c", "0", f"iscsi://127.0.0.1:{one}/{TARGET}/1")
        assert "Page:0xb2 LOGICAL_BLOCK_PROVISIONING" in pages


@pytest.mark.needs("qemu-io", "iscsi-ls")
async def test_additional_target_exposes_only_its_own_luns(tmp_path: Path) -> None:
    """One initiator can have sessions with both targets at the same time."""
    other = "iqn.2026-01.lab.hvcluster:backup"
    async with array(tmp_path, f"--target={other}=2") as (one, _):
        listed = (await run("iscsi-ls", "-s", f"iscsi://127.0.0.1:{one}")).splitlines()
        heads = [at for at, line in enumerate(listed) if line.startswith(f"Target:{other} ")]
        assert sorted(listed[at][-4:] for at in heads) == [",257", ",258"], "each target has its own portal group tags"
        assert [listed[at + 1][:6] for at in heads] == ["Lun:2 ", "Lun:2 "]
        assert sum(line.startswith("Lun:1 ") for line in listed) == 2, "the default target exposes all LUNs"
        hidden, exposed, same = (f"iscsi://127.0.0.1:{one}/{at}" for at in (f"{other}/1", f"{other}/2", f"{TARGET}/2"))
        with pytest.raises(AssertionError, match="LOGICAL_UNIT_NOT_SUPPORTED"):
            await run("qemu-io", "-f", "raw", "-c", "read 0 4k", hidden)
        image = tmp_path / "image.raw"
        image.write_bytes(bytes(range(256)) * 4096)
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), exposed)
        assert "identical" in await run("qemu-img", "compare", "-f", "raw", "-F", "raw", exposed, same)


@pytest.mark.needs("qemu-img")
async def test_qemu_image_round_trips_through_a_lun(tmp_path: Path) -> None:
    image, back = tmp_path / "image.raw", tmp_path / "back.raw"
    image.write_bytes(b"".join(bytes((at % 251,)) * 4096 for at in range(512)) + bytes(102_760_448))
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/2"
        assert "104857600" in await run("qemu-img", "info", "-f", "raw", unit)
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), unit)
        assert "identical" in await run("qemu-img", "compare", "-f", "raw", "-F", "raw", str(image), unit)
        await run("qemu-img", "convert", "-f", "raw", "-O", "raw", unit, str(back))
    assert back.read_bytes() == image.read_bytes()


@pytest.mark.smoke
@pytest.mark.needs("qemu-io")
async def test_qemu_reads_writes_and_discards(tmp_path: Path) -> None:
    """Discarded blocks read as zeros, and adjacent blocks are unchanged."""
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/1"
        output = await run(
            *("qemu-io", "-f", "raw", "-c", "write -P 0xa5 1M 256k", "-c", "write -z 1344k 64k", "-c", "flush"),
            *("-c", "read -P 0xa5 1M 256k", "-c", "read -P 0 1344k 64k", "-c", "discard 1M 128k"),
            *("-c", "read -P 0 1M 128k", "-c", "read -P 0xa5 1152k 128k", unit),
        )
        assert "failed" not in output
        assert output.count("bytes at offset") == 7
        mapped = json.loads(await run("qemu-img", "map", "--output=json", "-f", "raw", unit))
    assert next(row["start"] for row in mapped if row["data"]) == 1152 << 10, "discarded blocks must be unmapped"


@pytest.mark.needs("qemu-img")
async def test_qcow2_image_on_a_lun_passes_qemu_img_check(tmp_path: Path) -> None:
    """A lost or misplaced write would corrupt the qcow2 tables."""
    async with array(tmp_path) as (one, _):
        unit = f"iscsi://127.0.0.1:{one}/{TARGET}/2"
        await run("qemu-img", "create", "-f", "qcow2", unit, "64M")
        await run("qemu-io", "-f", "qcow2", "-c", "write -P 7 3M 5M", "-c", "write -P 8 60M 1M", unit)
        assert "No errors were found" in await run("qemu-img", "check", "-f", "qcow2", unit)
        assert "failed" not in await run("qemu-io", "-f", "qcow2", "-c", "read -P 8 60M 1M", unit)


@pytest.mark.needs("qemu-img")
async def test_fixed_vhd_on_a_lun_is_readable_by_qemu(tmp_path: Path) -> None:
    """VM disks are stored on their LUNs as fixed VHDs; another program must see the exact size."""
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


@pytest.mark.needs("iscsi-dd")
async def test_iscsi_dd_copies_one_lun_to_another(tmp_path: Path) -> None:
    """iscsi-dd keeps fifty reads in flight and writes each result in a second session."""
    image, back = tmp_path / "image.raw", tmp_path / "back.raw"
    image.write_bytes(b"".join(number.to_bytes(512, "big") for number in range(BLOCKS)))
    async with array(tmp_path) as (one, two):
        source, copy = (f"iscsi://127.0.0.1:{port}/{TARGET}/{unit}" for port, unit in ((one, 1), (two, 2)))
        await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), source)
        await run("iscsi-dd", "-6", "-s", source, "-d", copy)
        await run("qemu-img", "convert", "-f", "raw", "-O", "raw", copy, str(back))
    assert back.read_bytes() == image.read_bytes()


@pytest.mark.needs("qemu-img", "qemu-system-x86_64")
async def test_qemu_guest_boots_from_a_lun_and_keeps_its_data(tmp_path: Path) -> None:
    """The guest's boot counter survives restarts of both the guest and the array."""
    image = tmp_path / "boot.raw"
    image.write_bytes(boot_image("reset"))
    for starts in ((1, 2), (3,)):
        async with array(tmp_path) as (one, two):
            if 1 in starts:
                unit = f"iscsi://127.0.0.1:{one}/{TARGET}/2"
                await run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", str(image), unit)
            for number in starts:
                unit = f"iscsi://127.0.0.1:{two if number == 2 else one}/{TARGET}/2"
                assert (await run(*machine(unit))).split() == ["boot", str(number)]


def machine(disk: str) -> list[str]:
    """Return the command for a headless, software-emulated PC that exits when it resets."""
    return [
        *("qemu-system-x86_64", "-machine", "pc,accel=tcg", "-m", "16", "-no-reboot", "-net", "none"),
        *("-display", "none", "-monitor", "none", "-serial", "stdio", "-drive", f"file={disk},format=raw,if=ide"),
    ]
