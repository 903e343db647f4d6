"""A bootable disk image whose boot sector counts its boots on the disk.

The guest prints `boot N` on its first serial port and resets, which makes QEMU exit with `-no-reboot`. The 16-bit code
is assembled here, so no operating system, compiler or external file is needed.
"""

from __future__ import annotations

import struct
from typing import Final

BLOCK: Final = 512
COUNTER_BLOCK: Final = 1
"""The block after the boot sector. Its first four bytes are the little-endian counter."""
ORIGIN: Final = 0x7C00
"""Where a BIOS loads the boot sector."""
BUFFER: Final = 0x7E00
SIGNATURE: Final = b"\x55\xaa"


class Code:
    """A minimal assembler with forward and backward labels."""

    def __init__(self, origin: int) -> None:
        self._origin = origin
        self._bytes = bytearray()
        self._labels: dict[str, int] = {}
        self._jumps: list[tuple[int, int, str]] = []

    def add(self, hexadecimal: str, immediate: int | None = None) -> None:
        """Append an instruction with an optional 16-bit operand."""
        self._bytes += bytes.fromhex(hexadecimal)
        if immediate is not None:
            self._bytes += struct.pack("<H", immediate)

    def label(self, name: str) -> None:
        self._labels[name] = len(self._bytes)

    def jump(self, opcode: int, name: str, width: int = 1) -> None:
        """Append a jump or call with a `width`-byte displacement relative to the next instruction."""
        self._bytes.append(opcode)
        self._jumps.append((len(self._bytes), width, name))
        self._bytes += bytes(width)

    def assembled(self) -> bytes:
        """Resolve the jumps and return the machine code."""
        for at, width, name in self._jumps:
            distance = self._labels[name] - (at + width)
            self._bytes[at : at + width] = distance.to_bytes(width, "little", signed=True)
        return bytes(self._bytes)


def boot_sector(*, keep_counting: bool = False) -> bytes:
    """Return the 512-byte boot sector, which expects the BIOS drive number in DL.

    With `keep_counting`, it counts and writes forever instead of resetting the machine.
    """
    code = Code(ORIGIN)
    code.add("31 C0")  # xor ax, ax
    code.add("8E D8 8E C0 8E D0")  # mov ds, ax; mov es, ax; mov ss, ax
    code.add("BC", ORIGIN)  # mov sp, 0x7C00: the stack grows down from the code
    code.add("BB", BUFFER)  # mov bx, 0x7E00: the BIOS disk buffer
    code.add("B6 00")  # mov dh, 0: head 0
    code.add("B9", COUNTER_BLOCK + 1)  # mov cx, 2: cylinder 0, sector 2; sectors are counted from 1
    code.add("B8 01 02 CD 13")  # mov ax, 0x0201; int 0x13: read one sector
    code.jump(0x72, "failed")  # jc
    code.label("count")
    code.add("66 FF 07")  # inc dword [bx]
    code.add("B8 01 03 CD 13")  # mov ax, 0x0301; int 0x13: write one sector
    code.jump(0x72, "failed")  # jc
    code.add("52")  # push dx: the disk
    for letter in b"boot ":
        code.add(f"B0 {letter:02X}")  # mov al, letter
        code.jump(0xE8, "send", 2)  # call
    code.add("A1", BUFFER)  # mov ax, [0x7E00]
    code.add("B9", 10)  # mov cx, 10
    code.add("31 FF")  # xor di, di: digits on the stack
    code.label("divide")
    code.add("31 D2 F7 F1 52 47")  # xor dx, dx; div cx; push dx; inc di
    code.add("85 C0")  # test ax, ax
    code.jump(0x75, "divide")  # jnz
    code.label("digit")
    code.add("58 04 30")  # pop ax; add al, '0'
    code.jump(0xE8, "send", 2)  # call
    code.add("4F")  # dec di
    code.jump(0x75, "digit")  # jnz
    if keep_counting:
        code.add("B0 0A")  # mov al, newline
        code.jump(0xE8, "send", 2)  # call
        code.add("5A")  # pop dx
        code.add("B9", COUNTER_BLOCK + 1)  # mov cx, 2
        code.jump(0xE9, "count", 2)  # jmp
    code.jump(0xEB, "end")  # jmp
    code.label("failed")
    code.add("B0 21")  # mov al, '!'
    code.jump(0xE8, "send", 2)  # call
    code.label("end")
    code.add("B0 0A")  # mov al, newline
    code.jump(0xE8, "send", 2)  # call
    code.add("B0 FE E6 64")  # mov al, 0xFE; out 0x64, al: the keyboard controller resets the machine
    code.label("halt")
    code.add("F4")  # hlt
    code.jump(0xEB, "halt")  # jmp
    code.label("send")  # sends AL on the first serial port; clobbers AX and DX
    code.add("88 C4 BA FD 03")  # mov ah, al; mov dx, 0x3FD: line status
    code.label("busy")
    code.add("EC A8 20")  # in al, dx; test al, 0x20: transmitter ready?
    code.jump(0x74, "busy")  # jz
    code.add("BA F8 03 88 E0 EE C3")  # mov dx, 0x3F8; mov al, ah; out dx, al; ret
    done = code.assembled()
    assert len(done) <= BLOCK - len(SIGNATURE)
    return done.ljust(BLOCK - len(SIGNATURE), b"\0") + SIGNATURE


def boot_image(blocks: int = 2048, *, keep_counting: bool = False) -> bytes:
    """Return a disk image that has never been booted."""
    return boot_sector(keep_counting=keep_counting).ljust(blocks * BLOCK, b"\0")
