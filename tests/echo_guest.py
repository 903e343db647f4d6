"""A boot-sector guest that echoes TCP on every port of its virtio network adapter.

It prints `B` on the serial port when it boots. It also counts in a register and in memory, and prints `X` if the two
differ, which means that a live migration lost a write to memory.

The guest keeps no TCP state. It returns each segment with the addresses swapped, which leaves the checksums valid, and
turns a SYN into a SYN-ACK with the same sequence number. The client then receives its own data and acknowledgements.
"""

from typing import Final

# All data is in the segment 0x1000: the packet at 0x1000, the counter at 0xF800 and the ring's index mask at 0xF802.
# A queue has 256 to 1024 entries, depending on QEMU's version. Its descriptors end where its available ring starts: at
# 0x4000 for receiving, and at 0xC000 for sending. The used ring follows one page later.
_CODE: Final = (
    "B80010 8ED8 8EC0 31C0 31FF B90080 F3AB"  # clear the segment
    "31ED BAF803 B042 EE"  # bp = 0; print B
    "B802B1 B90010 BAF41A 31F6 CD1A"  # PCI BIOS: find the adapter
    "B80BB1 BF0400 B105 CD1A"  # enable its I/O ports and DMA
    "B809B1 BF1000 CD1A 89CB 4B"  # bx = its first I/O port
    "31C0 8D570E EF 8D570C ED A302F8 FF0E02F8"  # select queue 0; ax = its size; store the mask
    "F7D8 050014 8EE0 660FB6C4 8D5708 66EF"  # fs = its descriptors; set up the queue
    "64C70601001001 64C606090008 64C6060C0002"  # the first descriptor receives into the packet
    "B80100 8D570E EF 8D570C ED"  # select queue 1; ax = its size
    "F7D8 05001C 8EE0 660FB6C4 8D5708 66EF"  # fs = its descriptors; set up the queue
    "64C70601001001"  # the first descriptor sends the packet
    "B007 8D5712 EE FB"  # status = DRIVER_OK
    "FF060240 31C0 8D5710 EF"  # receive: offer the buffer
    "45 FF0600F8 3B2E00F8 740A"  # idle: count twice, and compare
    "892E00F8 BAF803 B058 EE"  # print X
    "8B360250 3B360240 7403 F4 EBDE"  # halt and go to idle, unless a packet has arrived
    "4E 233602F8 C1E603 8B840850 64A30800"  # reply with the same length
    "BE0A10 B90600 E87400"  # swap the MAC addresses
    "803E171006 7514"  # unless it is ARP, go to ip
    "C6061F1002 BE2010 B10A E86000 C606201002 EB42"  # turn it into a reply; go to send
    "BE2410 B104 E85100"  # ip: swap the IP addresses
    "BE2C10 B102 E84900"  # swap the ports
    "803E391002 752B C606391012"  # unless it is a SYN, go to send; set ACK
    "66A13010 660FC8 6640 660FC8 66A33410"  # acknowledge the sequence number
    "29063C10 A13610 19063C10 811E3C100010 831E3C1000"  # correct the checksum
    "FF0602C0 B80100 8D5710 EF"  # send: queue the packet
    "A102D0 3B0602C0 75F7 E947FF"  # wait until it is sent; go to receive
    "89F7 01CF 8A05 8604 AA 46 E2F8 C3"  # swap: exchange cx bytes at si with the next cx
)

ECHO_IMAGE: Final = (bytes.fromhex(_CODE).ljust(510, b"\0") + b"\x55\xaa").ljust(1 << 20, b"\0")
"""The guest as a raw disk image."""
