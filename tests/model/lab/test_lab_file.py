"""Parsing and validation of lab files."""

import contextlib
import tomllib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.definition import ClusterDefinition, Extent, FileWitnessKind
from model.cluster.vocabulary import FIRST_EXTENT, LunId
from model.formats import canonical_json
from model.formats.sizes import parse_size
from model.formats.toml_lines import Lines
from model.formats.wording import format_size
from model.lab import lab_file
from model.lab.lab import LabPortal, votes_at_start
from model.lab.lab_file import LabInvalid
from model.lab.template import render
from model.storage.scsi import Transport
from model.values import replace
from tests.model.lab.samples import GOOD, problems


def test_template_describes_three_nodes_a_witness_and_one_vm() -> None:
    lab = lab_file.parse(render("HVCLUSTER", "lab.toml"))
    assert [(node.id, node.name, node.weight) for node in lab.nodes] == [
        (1, "HyperV-1", 1), (2, "HyperV-2", 1), (3, "HyperV-3", 1),
    ]  # fmt: skip
    assert [(vm.name, vm.role.disk.lun, vm.role.owner) for vm in lab.vms] == [("D1", 2, 1)]
    assert lab.witness_lun == 1
    assert lab.properties.time_scale == 0.1
    assert lab.properties.connection_loss_detection


def test_definition_round_trips_through_json() -> None:
    made = lab_file.parse(render("HVCLUSTER", "lab.toml")).definition("abc")
    assert canonical_json.load(ClusterDefinition, canonical_json.dump(made)) == made


@pytest.mark.parametrize(("name", "nodes"), [("lab.toml", 3)])
def test_compose_labs_are_valid(name: str, nodes: int) -> None:
    assert len(lab_file.load(Path(__file__).parents[3] / "compose" / name).nodes) == nodes


@pytest.mark.parametrize("kind", list(FileWitnessKind))
def test_file_share_and_cloud_witness_are_parsed(kind: FileWitnessKind) -> None:
    newer = GOOD.replace("[cluster]\n", '[cluster]\nprofile = "ws2016"\n')
    lab = lab_file.parse(newer.replace("lun = 1\n[[vm]]", f'kind = "{kind.value}"\nport = 7300\n[[vm]]'))
    assert (lab.witness_lun, lab.file_witness, lab.witness_port) == (None, kind, 7300)
    definition = lab.definition("c1")
    assert definition.file_witness is kind
    assert canonical_json.load(ClusterDefinition, canonical_json.dump(definition)) == definition
    assert votes_at_start(lab) == (3, 1)
    assert lab_file.parse(GOOD).file_witness is None


def test_file_share_witness_can_use_an_existing_directory(tmp_path: Path) -> None:
    text = GOOD.replace("lun = 1\n[[vm]]", 'kind = "file-share"\ndirectory = "share"\n[[vm]]')
    (tmp_path / "lab.toml").write_text(text)
    with pytest.raises(lab_file.LabInvalid, match="there is no directory"):
        lab_file.load(tmp_path / "lab.toml")
    (tmp_path / "share").mkdir()
    lab = lab_file.load(tmp_path / "lab.toml")
    assert (lab.witness_directory, lab.own_witness) == ((tmp_path / "share").resolve(), None)
    with pytest.raises(lab_file.LabInvalid, match="only a file share witness"):
        lab_file.parse(_cloud('directory = "share"'))


def _cloud(lines: str, profile: str = "ws2016") -> str:
    newer = GOOD.replace("[cluster]\n", f'[cluster]\nprofile = "{profile}"\n')
    return newer.replace("lun = 1\n[[vm]]", f'kind = "cloud"\n{lines}\n[[vm]]')


def test_cloud_witness_can_use_an_external_account(tmp_path: Path) -> None:
    (tmp_path / "account").write_text("AccountName=a;AccountKey=a2V5;BlobEndpoint=http://127.0.0.1:10000/a\n")
    (tmp_path / "lab.toml").write_text(_cloud('account = "account"'))
    lab = lab_file.load(tmp_path / "lab.toml")
    assert (lab.file_witness, lab.own_witness) == (FileWitnessKind.CLOUD, None)
    assert lab.witness_account == (tmp_path / "account").resolve()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (_cloud("port = 1", "ws2012r2"), "ws2012r2 has no cloud witness"),
        (_cloud('account = "nowhere"'), "cannot be read"),
        (_cloud('account = "nowhere"\nport = 7300'), "already specifies the endpoint"),
        (_cloud("").replace('"cloud"', '"file-share"\naccount = "a"'), "only a cloud witness has an account"),
    ],
)
def test_invalid_cloud_witness_is_rejected(text: str, message: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=message):
        lab_file.parse(text)


VOLUME = """\
[[lun]]
id = 5
size = "1 MiB"
[[volume]]
name = "Volume1"
lun = 5
"""


def test_iscsi_table_opens_a_portal(tmp_path: Path) -> None:
    """By default the portal exposes every LUN to every initiator."""
    assert lab_file.parse(GOOD).portal is None
    assert lab_file.parse(GOOD + "[iscsi]\n").portal == LabPortal(0, (LunId(1), LunId(2)), ("*",))
    (tmp_path / "chap").write_text("host1 twelve-letters\n")
    text = GOOD + '[iscsi]\nport = 3260\nluns = [2]\ninitiators = ["iqn.2026-01.lab:x"]\nchap = "chap"\n'
    portal = lab_file.parse(text, str(tmp_path / "lab.toml")).portal
    assert portal == LabPortal(3260, (LunId(2),), ("iqn.2026-01.lab:x",), tmp_path / "chap")
    wrong = problems(GOOD + '[iscsi]\nport = 80\nluns = [3]\ninitiators = [" x"]\nchap = "no"\n[san]\nports = [80]\n')
    assert [text[:17] for _, text in wrong] == [
        "port 80 of the iS", "the portal uses L", "invalid value for", "there is no file ",
    ]  # fmt: skip
    text = (GOOD + '[iscsi]\nchap = "chap"\n').replace('"A"', '"A"\ntransport = "iscsi"')
    assert lab_file.parse(text, str(tmp_path / "lab.toml")).uses_iscsi, "nodes have their own CHAP secrets"


def test_lab_with_an_image_uses_iscsi_unless_it_is_secure_or_names_a_transport() -> None:
    plain = lab_file.parse(GOOD)
    lab = replace(plain, vms=(replace(plain.vms[0], image=Path("db.vhd")),))
    first, second = lab.nodes
    assert lab.transport(first, 0) is Transport.ISCSI
    assert lab.uses_iscsi
    for other in (replace(lab, secure=True), replace(lab, nodes=(first, replace(second, transports=(Transport.FC,))))):
        assert other.transport(first, 0) is Transport.FC
        assert not other.uses_iscsi


def test_transport_is_set_for_all_paths_or_per_path() -> None:
    text = GOOD.replace('"A"', '"A"\ntransport = "iscsi"') + "[san]\npaths = 2\n"
    lab = lab_file.parse(text.replace('"B"', '"B"\ntransport = ["sas", "iscsi"]'))
    assert [[lab.transport(node, path) for path in (0, 1)] for node in lab.nodes] == [
        [Transport.ISCSI, Transport.ISCSI], [Transport.SAS, Transport.ISCSI],
    ]  # fmt: skip
    assert lab.uses_iscsi
    plain = lab_file.parse(GOOD)
    assert [plain.transport(node, 0) for node in plain.nodes] == [Transport.FC, Transport.FC]
    assert not plain.uses_iscsi
    assert plain.definition("c") == replace(lab, san_ports=(0,)).definition("c"), (
        "transports are not part of the definition"
    )


def test_vms_are_allocated_consecutively_on_a_volume() -> None:
    vms = '[[vm]]\nname = "S1"\nvolume = "Volume1"\nsize = "256 KiB"\n[[vm]]\nname = "S2"\nvolume = "Volume1"\n'
    lab = lab_file.parse((GOOD + VOLUME + vms).replace('id = 5\nsize = "1 MiB"', 'id = 5\nsize = "2 MiB"'))
    definition = lab.definition("c1")
    assert [(v.name, v.lun) for v in definition.volumes] == [("Volume1", 5)]
    assert {g.name: (g.disk.lun, g.disk.extent) for g in definition.groups} == {
        "D1": (2, None),
        "S1": (5, Extent(FIRST_EXTENT, 528)),
        "S2": (5, Extent(FIRST_EXTENT + 528, 2064)),
    }
    assert canonical_json.load(ClusterDefinition, canonical_json.dump(definition)) == definition


ON = VOLUME + '[[vm]]\nname = "S1"\nvolume = "Volume1"\n'

BAD = {
    "unknown volume": (GOOD + ON.replace('volume = "Volume1"', 'volume = "Volum1"'), 26, "did you mean"),
    "a volume that is full": (GOOD + ON, 26, "does not fit"),
    "a volume and a LUN": (GOOD + ON + "lun = 2\n", 27, "set either volume or lun"),
    "a VM on the LUN of a volume": (GOOD + VOLUME + '[[vm]]\nname = "S1"\nlun = 5\n', 26, "instead"),
    "volume on unknown LUN": (GOOD + VOLUME.replace("lun = 5", "lun = 6"), 23, "does not exist"),
    "a volume on the witness": (GOOD + VOLUME.replace("lun = 5", "lun = 1"), 23, "in use by the witness"),
    "duplicate volume": (GOOD + VOLUME + VOLUME[VOLUME.index("[[volume]]") :], 25, "is already used"),
    "a role on a volume": (GOOD + VOLUME + '[[group]]\nname = "R"\nlun = 5\n', 26, "in use by a shared volume"),
    "a size without a volume": (GOOD + 'size = "1 MiB"\n', 18, "remove size"),
    "invalid VHD size": (GOOD + ON + 'size = "1 M"\n', 27, "a number and a unit"),
    "wrong type": (GOOD.replace('name = "C1"', "name = 3"), 2, "invalid value for name: 3"),
    "unknown key": (GOOD.replace('name = "C1"', 'name = "C1"\nprofil = "x"'), 3, "did you mean 'profile'"),
    "unknown table": (GOOD + "[widness]\n", 18, "did you mean 'witness'"),
    "duplicate node": (GOOD.replace('"B"', '"a"'), 6, "already used on line 4"),
    "duplicate LUN": (GOOD.replace("id = 2", "id = 1"), 11, "LUN 1 is already used on line 8"),
    "missing LUN": (GOOD + '[[vm]]\nname = "D2"\nlun = 9\n', 20, "LUN 9, which does not exist"),
    "two VMs on one LUN": (GOOD + '[[vm]]\nname = "D2"\nlun = 2\n', 20, "in use by VM 'D1' (line 17)"),
    "witness in use": (GOOD.replace("[witness]\nlun = 1", "[witness]\nlun = 2"), 14, "in use by VM 'D1'"),
    "unknown witness kind": (GOOD.replace("lun = 1\n[[vm]]", 'kind = "floppy"\n[[vm]]'), 14, "file-share"),
    "share on a LUN": (GOOD.replace("lun = 1\n[[vm]]", 'kind = "file-share"\nlun = 1\n[[vm]]'), 15, "has no LUN"),
    "disk with a port": (GOOD.replace("lun = 1\n[[vm]]", "lun = 1\nport = 5\n[[vm]]"), 15, "has no port"),
    "disk without a LUN": (GOOD.replace("lun = 1\n[[vm]]", 'kind = "disk"\n[[vm]]'), 14, "needs a LUN"),
    "witness missing": (GOOD.replace("[witness]\nlun = 1", "[witness]\nlun = 7"), 14, "does not exist"),
    "bad size": (GOOD.replace('"64 MiB"', '"64 Mbit"'), 12, "a number and a unit"),
    "tiny size": (GOOD.replace('"64 MiB"', '"1 KiB"'), 12, "from 1 MiB to 64 TiB"),
    "unknown owner": (GOOD + 'preferred = ["A", "C"]\n', 18, "unknown node 'C' in preferred"),
    "misspelt owner": (GOOD.replace('"A"', '"Node-A"') + 'owner = "node-b"\n', 18, "did you mean 'Node-A'"),
    "owner not possible": (GOOD + 'possible = ["A"]\nowner = "B"\n', 19, "add it to possible"),
    "bad property": (GOOD + "[properties]\nsame_subnet_delay_ms = 5\n", 19, "an integer from 250 to 2000"),
    "unknown property": (GOOD + "[properties]\nsame_subnet_delay = 5\n", 19, "or 'same_subnet_delay_ms'?"),
    "duplicate port": (GOOD + "port = 5000\n[san]\nports = [5000]\n", 18, "is taken by the array"),
    "metrics on the port of a VM": (GOOD + "port = 5000\n[san]\nmetrics_port = 5000\n", 18, "by the array's metrics"),
    "three buses": (GOOD + "[buses]\nports = [1, 2, 3]\n", 19, "3 ports for 2 cluster networks"),
    "no vote": (GOOD.replace('"A"', '"A"\nweight = 0').replace('"B"', '"B"\nweight = 0'), 5, "no node has a vote"),
    "syntax": (GOOD + "lun = \n", 18, "invalid TOML"),
    "empty node list": ("node = []\n" + GOOD[: GOOD.index("[[node]]")], 1, "the cluster has no nodes"),
    "invalid boolean": (GOOD + '[properties]\ndynamic_quorum = "no"\n', 19, "use true or false"),
    "huge time scale": (GOOD.replace('"C1"', '"C1"\ntime_scale = 1' + "0" * 400), 3, "from 0.01 to 10"),
    "huge duration": (GOOD + "[properties]\nregroup_delay_ms = 1" + "0" * 400, 19, "from 0 to 60000"),
    "thousands of digits": (GOOD + "port = " + "9" * 5000, 18, "thousands of digits"),
    "unknown transport": (GOOD.replace('"A"', '"A"\ntransport = "usb"'), 5, "one of fc, sas, iscsi"),
    "empty transport": (GOOD.replace('"A"', '"A"\ntransport = ""'), 5, "one of fc, sas, iscsi"),
    "more transports than paths": (
        GOOD.replace('"A"', '"A"\ntransport = ["fc", "iscsi"]'), 5, "2 transports for 1 path; give one",
    ),
    "bad VM name": (GOOD.replace('"D1"', '"D1 "'), 16, "invalid value for name"),
}  # fmt: skip


@pytest.mark.parametrize("case", sorted(BAD))
def test_problem_has_line_and_remedy(case: str) -> None:
    text, line, words = BAD[case]
    found = problems(text)
    assert any(at == line and words in message for at, message in found), found


def test_all_problems_are_reported_together() -> None:
    text = GOOD.replace("id = 2", "id = 1").replace('"B"', '"A"') + 'x = 1\n[[vm]]\nname = "D1"\nlun = 5\n'
    assert len(problems(text)) >= 4


def test_empty_file_lacks_name_and_nodes() -> None:
    assert [message.partition(";")[0] for _, message in problems("")] == ["name is missing", "the cluster has no nodes"]


def test_byte_order_mark_and_crlf_are_accepted() -> None:
    assert lab_file.parse(b"\xef\xbb\xbf" + GOOD.replace("\n", "\r\n").encode()) == lab_file.parse(GOOD)


def test_more_than_64_nodes_are_rejected() -> None:
    text = GOOD + "".join(f'[[node]]\nname = "N{number}"\n' for number in range(63))
    assert any("65 nodes" in message for _, message in problems(text))
    lab_file.parse(text.removesuffix('[[node]]\nname = "N62"\n'))


@given(st.text(max_size=200))
def test_arbitrary_text_parses_or_raises_lab_invalid(text: str) -> None:
    with contextlib.suppress(LabInvalid):
        lab_file.parse(text)


_VALUES = st.recursive(
    st.integers() | st.booleans() | st.text(max_size=4) | st.floats(allow_nan=False),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text("ab", min_size=1, max_size=2), inner, max_size=2)
    ),
    max_leaves=6,
)


@given(st.sampled_from(["cluster", "node", "lun", "vm", "witness", "buses", "san", "properties", "network"]), _VALUES)
def test_arbitrary_value_parses_or_raises_lab_invalid(key: str, value: object) -> None:
    text = f"{key} = {_toml(value)}\n"
    with contextlib.suppress(LabInvalid, tomllib.TOMLDecodeError):
        tomllib.loads(text)
        lab_file.parse(text)


def _toml(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str):
        return (
            '"'
            + "".join(f"\\u{ord(c):04x}" if ord(c) < 0x10000 and not 0xD800 <= ord(c) < 0xE000 else "?" for c in value)
            + '"'
        )
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{k} = {_toml(v)}" for k, v in value.items()) + "}"
    return str(value)


def test_line_numbers_ignore_keys_inside_strings_and_comments() -> None:
    text = 'a = """\nb = 1\n"""\n[t] # [x]\nc = [\n  "[[y]]",\n  { d = 1 },\n]\ne.f = "#"\n'
    lines = Lines(text + "[[g]]\n[[g]]\nh = 1\n[g.i]\nj = 2\n")
    wanted = {("a",): 1, ("t", "c"): 5, ("t", "c", 1): 7, ("t", "e", "f"): 9, ("g", 1, "h"): 12, ("g", 1, "i", "j"): 14}
    assert {path: lines.of(path) for path in wanted} == wanted


@given(st.integers(0, 1 << 30).map(lambda count: count * 512))
def test_sizes_round_trip(size: int) -> None:
    assert parse_size(format_size(size)) == size
