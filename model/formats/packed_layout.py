"""A cluster's layout as compressed JSON, which fits in one gRPC message even for thousands of VMs."""

import zlib
from collections.abc import Callable
from typing import Final

from model.cluster.layout import Layout

from . import canonical_json

MAX_BYTES: Final = 64 << 20
"""The limit on a decompressed layout. The largest cluster needs less than a tenth of it."""


def pack(value: object) -> bytes:
    """Serialize a layout, or a configuration, which is about as large."""
    return zlib.compress(canonical_json.dump(value))


def unpack(data: bytes) -> Layout:
    """Parse a packed layout. Raises Malformed."""
    return unpack_as(Layout, data)


def unpack_as[T](kind: type[T], data: bytes, load: Callable[[type[T], bytes], T] = canonical_json.load) -> T:
    """Parse a packed value. For a stored one, `load` is `upgrades.load`. Raises Malformed."""
    try:
        return load(kind, zlib.decompressobj().decompress(data, MAX_BYTES))
    except zlib.error as error:
        raise canonical_json.Malformed(f"not compressed with zlib: {error}") from None
