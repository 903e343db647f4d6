#!/usr/bin/env bash
# qemu-img 7.2 (Debian 12): `check -r all` replays an old entry of a VHDX's log after the newest one.
#
# Expected: the entries of a sequence have consecutive numbers, and only the newest sequence is replayed ([MS-VHDX] 2.3.2
# and 2.3.3). The log is a ring, so an entry of an earlier round may follow the newest one.
#
# Seen: if entry 7 begins the log and entry 3 follows it, the repaired file has the block table of entry 3. The block that
# entry 7 added reads as zeros, and no error is reported. Without entry 3, the block is there.
#
# Exit status 0: seen; 1: not seen; 2: could not run.
set -euo pipefail

command -v qemu-img >/dev/null || { echo "this needs qemu-img" >&2; exit 2; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

head -c 1048576 /dev/zero | tr '\0' A >disk.raw
qemu-img convert -f raw -O vhdx -o block_size=1M disk.raw clean.vhdx
python3 - <<'PYTHON'
from pathlib import Path
from struct import pack, unpack_from

LOG_ID = b"l" * 16
file = bytearray(Path("clean.vhdx").read_bytes())
(log_at,) = unpack_from("<Q", file, (64 << 10) + 72)
(table_at,) = unpack_from("<Q", file, (192 << 10) + 32)


def with_checksum(data):
    crc = 0xFFFFFFFF
    for byte in data[:4] + bytes(4) + data[8:]:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return data[:4] + pack("<I", crc ^ 0xFFFFFFFF) + data[8:]


def put_entry(at, number, page):
    head = pack("<4s4xIIQI4x16sQQ", b"loge", 8192, at, number, 1, LOG_ID, len(file), len(file))
    head += pack("<4s4s8sQQ", b"desc", page[-4:], page[:8], table_at, number)
    sector = pack("<4s4x4084sI", b"data", page[8:-4], number)
    file[log_at + at : log_at + at + 8192] = with_checksum(head.ljust(4096, b"\0") + sector)


for header in 64 << 10, 128 << 10:
    file[header + 48 : header + 64] = LOG_ID
    file[header : header + 4096] = with_checksum(file[header : header + 4096])
put_entry(0, 7, file[table_at : table_at + 4096])
file[table_at : table_at + 4096] = bytes(4096)
Path("alone.vhdx").write_bytes(file)
put_entry(8192, 3, bytes(4096))
Path("followed.vhdx").write_bytes(file)
PYTHON

for name in alone followed; do
    qemu-img check -q -r all $name.vhdx
    qemu-img convert -O raw $name.vhdx $name.raw
    echo "$name: $(tr -dc A <$name.raw | wc -c) of 1048576 bytes"
done
cmp -s disk.raw alone.raw || exit 2
! cmp -s disk.raw followed.raw
