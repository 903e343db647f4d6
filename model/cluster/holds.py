"""A hold lets a program outside the cluster read or write a VM's disk (decision 0045).

While a disk is held, it is not moved, restored or removed. A hold lasts until its holder releases it, an operator
breaks it, or quorum is forced.
"""

from typing import Final, Literal, TypeAlias

from model.values import Value

from .vocabulary import NO_NODE, FencingToken, ReservationKey

Purpose: TypeAlias = Literal["backup", "export", "import"]
"""A backup reads while the VM may run. An export reads while the VM stays off. An import is the disk's only user."""
MAX_HOLDS: Final = 16
"""The most holds on one disk."""


class DiskHold(Value):
    """A hold on the disk of `vm`. Every later user of the disk or of its location has a higher token."""

    vm: str
    holder: str
    token: FencingToken
    keeps_off: bool
    writes: bool

    @property
    def key(self) -> int:
        """The reservation key under which an import writes."""
        return ReservationKey(self.token, NO_NODE).encode()
