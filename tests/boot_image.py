"""A bootable disk image whose boot sector counts its boots on the disk.

The guest prints `boot N` on its first serial port once N is on the disk. The 16-bit code is assembled here, so no
operating system, compiler or external file is needed.
"""

import struct
from typing import Final, Literal

BLOCK: Final = 512
COUNTER_BLOCK: Final = 1
"""The block after the boot sector. Its first four bytes are the little-endian counter."""
ORIGIN: Final = 0x7C00
"""Where a BIOS loads the boot sector."""
BUFFER: Final = 0x7E00
SIGNATURE: Final = b"\x55\xaa"
RESTART_KEY: Final = b"R"
SHUT_DOWN_KEY: Final = b"S"

Then = Literal["reset", "idle", "count"]
"""What the guest does after `boot N`. An idle guest echoes its console's input, and obeys the two keys above and the
power button. A counting guest also keeps incrementing N on the disk, and prints `count N` each time."""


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


def boot_sector(then: Then) -> bytes:
    """Return the 512-byte boot sector, which expects the BIOS drive number in DL."""
    code = Code(ORIGIN)
    code.add("31 C0")  # xor ax, ax
    code.add("8E D8 8E C0 8E D0")  # mov ds, ax; mov es, ax; mov ss, ax
    code.add("BC", ORIGIN)  # mov sp, 0x7C00: the stack grows down from the code
    code.add("BB", BUFFER)  # mov bx, 0x7E00: the BIOS disk buffer
    code.add("B6 00 89 D5")  # mov dh, 0: head 0; mov bp, dx: the disk
    code.add("BA 02 06 B8 00 01 EF")  # mov dx, 0x602; mov ax, 0x100; out dx, ax: enable the ACPI power button
    _transfer(code, "02")
    _count(code, b"boot ")
    if then == "reset":
        code.jump(0xE9, "reset", 2)  # jmp
    code.label("idle")
    code.add("FB F4")  # sti; hlt: until the next of 18 timer ticks per second
    if then == "count":
        _count(code, b"count ")
    code.add("BA 00 06 ED F6 C4 01")  # mov dx, 0x600; in ax, dx; test ah, 1: was the power button pressed?
    code.jump(0x75, "off")  # jnz
    code.add("BA FD 03 EC A8 01")  # mov dx, 0x3FD; in al, dx; test al, 1: has a key arrived?
    code.jump(0x74, "idle")  # jz
    code.add("BA F8 03 EC")  # mov dx, 0x3F8; in al, dx
    for key, label in ((RESTART_KEY, "reset"), (SHUT_DOWN_KEY, "off")):
        code.add(f"3C {key.hex()}")  # cmp al, key
        code.jump(0x74, label)  # je
    code.jump(0xE8, "send", 2)  # call
    code.jump(0xE9, "idle", 2)  # jmp
    code.label("reset")
    code.add("B0 FE E6 64")  # mov al, 0xFE; out 0x64, al: the keyboard controller resets the machine
    code.jump(0xEB, "halt")  # jmp
    code.label("off")
    code.add("BA 04 06 B8 00 20 EF")  # mov dx, 0x604; mov ax, 0x2000; out dx, ax: ACPI soft off
    code.jump(0xEB, "halt")  # jmp
    code.label("failed")
    _print(code, b"!\n")
    code.label("halt")
    code.add("F4")  # hlt
    code.jump(0xEB, "halt")  # jmp
    _add_output_routines(code)
    done = code.assembled()
    assert len(done) <= BLOCK - len(SIGNATURE)
    return done.ljust(BLOCK - len(SIGNATURE), b"\0") + SIGNATURE


def _transfer(code: Code, function: str) -> None:
    """Read (BIOS function 02) or write (03) the counter's block."""
    code.add("89 EA")  # mov dx, bp
    code.add("B9", COUNTER_BLOCK + 1)  # mov cx, 2: cylinder 0, sector 2; sectors are counted from 1
    code.add(f"B8 01 {function} CD 13 0F")  # mov ax, 0x0201 or 0x0301; int 0x13
    code.jump(0x82, "failed", 2)  # jc, with the 0F above


def _count(code: Code, word: bytes) -> None:
    """Increment the counter, write it to the disk, and then print it after `word`."""
    code.add("66 FF 07")  # inc dword [bx]
    _transfer(code, "03")
    _print(code, word)
    code.jump(0xE8, "number", 2)  # call


def _print(code: Code, text: bytes) -> None:
    for letter in text:
        code.add(f"B0 {letter:02X}")  # mov al, letter
        code.jump(0xE8, "send", 2)  # call


def _add_output_routines(code: Code) -> None:
    code.label("number")  # prints the counter and a newline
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
    code.add("B0 0A")  # mov al, newline
    code.label("send")  # sends AL on the first serial port; clobbers AX and DX
    code.add("88 C4 BA FD 03")  # mov ah, al; mov dx, 0x3FD: line status
    code.label("busy")
    code.add("EC A8 20")  # in al, dx; test al, 0x20: transmitter ready?
    code.jump(0x74, "busy")  # jz
    code.add("BA F8 03 88 E0 EE C3")  # mov dx, 0x3F8; mov al, ah; out dx, al; ret


def boot_image(then: Then = "idle", blocks: int = 2048) -> bytes:
    """Return a raw disk image that has never been booted."""
    return boot_sector(then).ljust(blocks * BLOCK, b"\0")
