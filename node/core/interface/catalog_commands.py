"""The database commands that keep the LUNs' catalogs and the database in step (decision 0070)."""

from typing import TypeAlias

from model.cluster.vocabulary import LunId, NodeId
from model.storage.catalog import Catalog, ListedDisk
from model.values import Tagged, Value


class RemountLun(Tagged):
    """Have a LUN's catalog read, to replace what the database knows about it. No VM may be running on it."""

    lun: LunId


class BeginMount(Tagged):
    """Have `node` mount the LUNs that await it, with a new token."""

    node: NodeId


class MountedLun(Value):
    """A fenced LUN and the disks on it. `catalog` is None if the LUN has none yet, and otherwise has no entries."""

    lun: LunId
    shared: bool
    catalog: Catalog | None = None
    disks: tuple[ListedDisk, ...] = ()


class MountResult(Value):
    """What a mount has found.

    Attributes:
        discovered: LUNs of this lab that the database lacks. They must be mounted together with the others.
        problems: The LUNs that stay unmounted, each with the reason.
    """

    mounted: tuple[MountedLun, ...] = ()
    discovered: tuple[MountedLun, ...] = ()
    problems: tuple[tuple[LunId, str], ...] = ()


class EndMount(Tagged):
    """Apply a packed `MountResult`. Ignored unless `token` is that of the latest mount."""

    token: int
    result: bytes


class ReportCatalog(Tagged):
    """Record that a LUN, mounted with the token `mount`, has the catalog of `revision`, or why it cannot have it."""

    lun: LunId
    mount: int
    revision: int = 0
    problem: str = ""


CatalogCommand: TypeAlias = RemountLun | BeginMount | EndMount | ReportCatalog
