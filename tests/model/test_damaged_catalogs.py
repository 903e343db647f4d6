"""A torn, damaged or hostile LUN gives its last committed state or a clear error, and never looks empty."""

import json
import zlib
from collections.abc import Iterator
from typing import Any

import pytest

from model.cluster.vocabulary import FIRST_EXTENT, LunId
from model.formats.canonical_json import dump
from model.status.lun_survey import LunKind
from model.storage.catalog import CatalogError, is_valid_file
from model.storage.catalog_format import LABEL_LBA, pack, read_lun, stamped
from model.storage.disk_format import SLOTS, encode_slot, sealed
from model.storage.signatures import NewSignature, label_of_copy
from model.values import replace
from tests.support.labelled_lun import LabelledLun

SLOT = FIRST_EXTENT + SLOTS[0]
HOSTILE: tuple[object, ...] = (None, True, -1, 0, 1 << 63, 1 << 80, 1.5, "", "..\\x", "\x1b[2J", [], [0], {})


def flipped(data: bytes) -> Iterator[bytes]:
    for at in range(len(data)):
        yield data[:at] + bytes([data[at] ^ 0x81]) + data[at + 1 :]


def with_one_hostile_value(document: Any) -> Iterator[Any]:
    if isinstance(document, dict):
        for key, value in document.items():
            yield from (document | {key: other} for other in (*HOSTILE, *with_one_hostile_value(value)))
    elif isinstance(document, list):
        for at, value in enumerate(document):
            yield [*document, value]
            for other in (*HOSTILE, *with_one_hostile_value(value)):
                yield [*document[:at], other, *document[at + 1 :]]


def test_damaged_label_is_never_taken_for_a_usable_lun() -> None:
    lun = LabelledLun()
    for block in (*flipped(lun.label.encode()), bytes(512)):
        lun.medium.write(LABEL_LBA, block)
        assert lun.medium.survey().kind in (LunKind.UNREADABLE, LunKind.OTHER)


def test_damaged_catalog_is_unreadable() -> None:
    lun = LabelledLun()
    for packed in (*flipped(pack(lun.catalog)), bytes(lun.label.length)):
        lun.medium.write(lun.label.blocks.start, stamped(packed, 1))
        assert lun.medium.survey().kind is LunKind.UNREADABLE


def test_torn_catalog_or_slot_leaves_the_committed_state() -> None:
    lun = LabelledLun()
    committed = read_lun(lun.medium.read)
    packed = pack(replace(lun.catalog, name="Other"))
    slot = encode_slot(replace(lun.tree.keeping(()), generation=3))
    writes = {lun.label.committing(packed).blocks.start: stamped(packed, 2), FIRST_EXTENT + SLOTS[1]: slot}
    for first, data in writes.items():
        for length in range(len(data.rstrip(b"\0"))):
            lun.medium.write(first, data[:length].ljust(len(data), b"\0"))
            assert read_lun(lun.medium.read) == committed


def test_disk_with_a_damaged_anchor_is_listed_as_damaged() -> None:
    lun = LabelledLun()
    for slot in (*flipped(encode_slot(lun.tree).rstrip(b"\0")), b""):
        lun.medium.write(SLOT, slot.ljust(512, b"\0"))
        assert [disk.is_damaged for disk in lun.medium.survey().disks] == [True]


@pytest.mark.parametrize("lba", [LABEL_LBA, SLOT])
def test_hostile_label_or_slot_with_a_right_checksum_is_refused_or_keeps_the_entry(lba: int) -> None:
    lun = LabelledLun()
    for body in flipped(lun.medium.block(lba).rstrip(b"\0")[:-8]):
        lun.medium.write(lba, sealed(body).ljust(512, b"\0"))
        try:
            contents = read_lun(lun.medium.read)
        except CatalogError:
            continue
        if contents is None:
            assert lun.medium.survey().kind is LunKind.OTHER
        else:
            assert contents.catalog == lun.catalog


def test_hostile_catalog_with_a_right_checksum_is_refused_or_can_be_mounted() -> None:
    lun = LabelledLun()
    signature = NewSignature(lun.label.lab, LunId(9))
    for document in with_one_hostile_value(json.loads(dump(lun.catalog))):
        lun.commit(zlib.compress(json.dumps(document).encode()))
        found = lun.medium.survey()
        if found.kind is LunKind.UNREADABLE or document["entries"] == []:
            continue
        (disk,) = map(signature.translate, found.disks)
        assert disk.checkpoints.is_valid
        assert disk.entry.disk.file == "Web\\Web.vhd"
        assert disk.entry.vm is None or is_valid_file(disk.entry.vm.disk.file)
        pack(disk)


@pytest.mark.parametrize("text", [b"", b"[]", b"null", b'{"entries":', b'{"name":"\xff"}', b'{"a":' * 5000], ids=len)
def test_catalog_that_is_not_our_json_is_unreadable(text: bytes) -> None:
    lun = LabelledLun()
    lun.commit(zlib.compress(text))
    assert lun.medium.survey().kind is LunKind.UNREADABLE


def test_copies_of_one_labs_luns_are_foreign_to_it_but_belong_together() -> None:
    label = LabelledLun().label
    assert label_of_copy(label).lab != label.lab
    assert label_of_copy(label).lab == label_of_copy(replace(label, lun=LunId(9), shared=False)).lab
