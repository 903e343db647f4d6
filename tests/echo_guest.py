"""A boot-sector guest that echoes TCP on every port of its virtio network adapter.

It prints `B` on the serial port when it boots. It also counts in a register and in memory, and prints `X` if the two
differ, which means that a live migration lost a write to memory.

The guest keeps no TCP state. It returns each segment with the addresses swapped, which leaves the checksums valid, and
turns a SYN into a SYN-ACK with the same sequence number. The client then receives its own data and acknowledgements.
"""

from __future__ import annotations

from typing import Final

# The receive queue is at 0x8000, the transmit queue at 0xB000, the packet at 0xE000 and the counter at 0xF000.
_CODE: Final = (
    "31C0 8ED8 8EC0 BF0080 B90080 F3AA"  # clear the memory from 0x8000
    "31ED BAF803 B042 EE"  # bp = 0; print B
    "B802B1 B90010 BAF41A 31F6 CD1A"  # PCI BIOS: find the adapter
    "B80BB1 BF0400 B105 CD1A"  # enable its I/O ports and DMA
    "B809B1 BF1000 CD1A 89CB 4B"  # bx = its first I/O port
    "6631C0 8D570E EF B008 8D5708 66EF"  # set up queue 0
    "B001 8D570E EF B00B 8D5708 66EF"  # set up queue 1
    "B007 8D5712 EE"  # status = DRIVER_OK
    "C6060180E0 C606098008 C6060C8002 C60601B0E0 FB"  # point both descriptors at the packet
    "FF060290 31C0 8D5710 EF"  # receive: offer the buffer
    "45 FF0600F0 3B2E00F0 740A"  # idle: count twice, and compare
    "892E00F0 BAF803 B058 EE"  # print X
    "8B3602A0 3B360290 7403 F4 EBDE"  # halt and go to idle, unless a packet has arrived
    "4E 81E6FF00 C1E603 8B8408A0 A308B0"  # reply with the same length
    "BE0AE0 B90600 E87400"  # swap the MAC addresses
    "803E17E006 7514"  # unless it is ARP, go to ip
    "C6061FE002 BE20E0 B10A E86000 C60620E002 EB42"  # turn it into a reply; go to send
    "BE24E0 B104 E85100"  # ip: swap the IP addresses
    "BE2CE0 B102 E84900"  # swap the ports
    "803E39E002 752B C60639E012"  # unless it is a SYN, go to send; set ACK
    "66A130E0 660FC8 6640 660FC8 66A334E0"  # acknowledge the sequence number
    "29063CE0 A136E0 19063CE0 811E3CE00010 831E3CE000"  # correct the checksum
    "FF0602C0 B80100 8D5710 EF"  # send: queue the packet
    "A102D0 3B0602C0 75F7 E948FF"  # wait until it is sent; go to receive
    "89F7 01CF 8A05 8604 AA 46 E2F8 C3"  # swap: exchange cx bytes at si with the next cx
)

ECHO_IMAGE: Final = (bytes.fromhex(_CODE).ljust(510, b"\0") + b"\x55\xaa").ljust(1 << 20, b"\0")
"""The guest as a raw disk image."""
