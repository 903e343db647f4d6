"""Where the image of a real VM lies on the VM's disk.

    block 0          CONTROL_BLOCKS                     last block
    | control range  | the guest's image, as raw bytes  | VHD footer |

The disk is a fixed VHD like that of any other VM, on its own LUN or in an extent of a volume. The control range holds
the journal, which records each boot and live migration with its fencing token. The guest sees only the image.
"""

from __future__ import annotations

from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES

CONTROL_BLOCKS: Final = 16_384
"""8 MiB, which has room for the records of about 16,000 boots and live migrations."""
OVERHEAD_BLOCKS: Final = CONTROL_BLOCKS + 1
"""The blocks of a disk that the guest does not see: the control range and the footer."""


def image_blocks(disk_blocks: int) -> int:
    """Return the size of the image on a disk of `disk_blocks` blocks, footer included. It is 0 if there is no room."""
    return max(0, disk_blocks - OVERHEAD_BLOCKS)


def disk_blocks_for(image_bytes: int) -> int:
    """Return the size of the smallest disk, footer included, that holds an image of `image_bytes` bytes."""
    return OVERHEAD_BLOCKS + -(-image_bytes // BLOCK_BYTES)
