"""Lab files as an administrator writes them, and the JSON Schema that checks them in an editor."""

import json
import tomllib
from pathlib import Path

import jsonschema_rs
import pytest

from model.cluster.definition import MAX_VMS
from model.cluster.properties import defaults
from model.cluster.vocabulary import GroupState
from model.formats.sizes import parse_size
from model.lab import lab_file
from model.lab.schema import render_json_schema
from model.lab.template import render, render_sized
from sim.checkers.lab import CheckedWorld
from tests.model.lab.samples import VALIDATOR, problems
from tests.repo.tree import ROOT
from tests.sim.lab import leader, wait

REAL = r"""[cluster]
name = "CONTOSO"
profile = "ws2022"
memory_reserve_mb = 1024
[properties]
CrossSubnetThreshold = 25
crosssitedelay = 2000
ResiliencyDefaultPeriod = 30
DrainOnShutdown = 0
ClusterEnforcedAntiAffinity = true
[[node]]
name = "LON-1"
site = "London"
memory_mb = 8192
[[node]]
name = "MAN-1"
site = "Manchester"
memory_mb = 8192
memory_reserve_mb = 4096
[witness]
kind = "file-share"
site = "Leeds"
path = '\\FS01\Witness'
[array]
sites = ["London", "Manchester"]
[[lun]]
id = 1
size = "64 TB"
[[volume]]
name = "Cluster Virtual Disk (CSV01)"
lun = 1
site = "Manchester"
[[vm]]
name = "SAP App Server [prod]"
volume = "Cluster Virtual Disk (CSV01)"
size = "1.5 TB"
"""


def test_real_cluster_is_read() -> None:
    """Windows names are converted to our names and units, and the host reserve is hidden from placement."""
    lab = lab_file.parse(REAL)
    found, usual = lab.properties, defaults("ws2022")
    assert (found.cross_subnet_threshold, found.cross_site_delay_ms) == (25, 2000)
    assert (found.resiliency_default_period_ms, found.quarantine_duration_ms) == (30_000, usual.quarantine_duration_ms)
    assert found.drain_on_shutdown is False
    assert found.cluster_enforced_anti_affinity is True
    assert (lab.witness_site, lab.array_sites) == ("Leeds", ("London", "Manchester"))
    assert [node.memory_mb for node in lab.definition("id").nodes] == [7168, 4096]
    assert (lab.luns[0].size_bytes, lab.vms[0].role.owner) == (64 << 40, 2)


def test_hosts_and_vms_accept_windows_names_and_sizes() -> None:
    """The reader and the JSON Schema accept what PowerShell prints, and it means the same as our own spelling."""
    text = REAL + 'owner = "LON-1"\npreferred = ["LON-1"]\npossible = ["LON-1"]\nmemory_mb = 1536\npriority = "high"\n'
    text = text.replace("[properties]", 'preferred_site = "London"\n[properties]\nresiliency_level = 1')
    text = text.replace('"MAN-1"', '"MAN-1"\nweight = 0') + 'anti_affinity_class_names = ["SAP"]\n'
    windows = text
    for ours, theirs in {
        "preferred_site": "PreferredSite",
        "resiliency_level = 1": 'ResiliencyLevel = "IsolateOnSpecialHeartbeat"',
        "weight": "NodeWeight",
        "memory_mb = 8192": 'memory = "8 GB"',
        "memory_mb = 1536": 'memory_mb = "1.5GB"',
        "memory_reserve_mb = 1024": 'memory_reserve = "1 GB"',
        "path =": "SharePath =",
        "owner =": "OwnerNode =",
        "preferred =": "PreferredOwners =",
        "possible =": "possible_owners =",
        "anti_affinity_class_names": "AntiAffinityClassNames",
    }.items():
        assert ours in windows
        windows = windows.replace(ours, theirs)
    for priority in ("Priority = 3000", 'priority = "High"'):
        written = windows.replace('priority = "high"', priority)
        assert lab_file.parse(written).definition("id") == lab_file.parse(text).definition("id")
        assert VALIDATOR.is_valid(tomllib.loads(written))


@pytest.mark.parametrize(("memory_mb", "owner"), [(4096, 2), (4098, 1), (7170, None)])
def test_placement_leaves_the_host_reserve_free(memory_mb: int, owner: int | None) -> None:
    """The VM prefers MAN-1, and would fit on either host without the reserves."""
    text = REAL.replace('"1.5 TB"', '"1 MB"') + f"memory_mb = {memory_mb}\n"
    world = CheckedWorld(lab_file.parse(text).definition("id"), 1)
    world.start()
    wait(world, 60)
    (group,) = leader(world).core.replica.database.groups.values()
    assert (group.owner if group.state is GroupState.ONLINE else None) == owner


@pytest.mark.parametrize(
    ("text", "size"),
    [("4 TB", 4 << 40), ("4tib", 4 << 40), ("1.5 GB", 3 << 29), ("0.1 MB", 104_448), ("4 T", None), ("4 iB", None)],
)
def test_sizes_use_the_binary_units_of_windows(text: str, size: int | None) -> None:
    """A fraction is rounded down to whole blocks."""
    assert parse_size(text) == size


BAD_VALUES = {
    "unknown property": ("CrossSubnetThreshold", "CrossSubnetTreshold", 6, "did you mean 'CrossSubnetThreshold'"),
    "range in any case": ("crosssitedelay = 2000", "crosssitedelay = 9000", 7, "from 250 to 4000"),
    "range in the unit of Windows": ("Period = 30", "Period = 240000", 8, "from 0 to 86400"),
    "flag": ("DrainOnShutdown = 0", "DrainOnShutdown = 2", 9, "0, 1, true or false"),
    "not a UNC path": (r"'\\FS01\Witness'", "'/mnt/witness'", 23, "a UNC path"),
    "key in the other name of a table": ("sites =", "site =", 25, "did you mean 'sites'"),
    "repeated site": ('"London", "Manchester"', '"London", "London"', 25, "twice"),
    "unit": ('"64 TB"', '"64 PB"', 28, "a number and a unit"),
    "memory without a unit": ("reserve_mb = 1024", 'reserve_mb = "1024"', 4, 'or a size such as "64 GB"'),
    "missing name": ('name = "CONTOSO"', "", 1, "name is missing"),
    **{
        f"name {name}": ("SAP App Server [prod]", name, 34, "without control characters or surrounding spaces")
        for name in ("a ", " a", r"a\n", "a" * 256)
    },
}
BAD_COMBINATIONS = {
    "two names": ("crosssitedelay = 2000", "cross_subnet_threshold = 9", 6, "is another name for cross_subnet"),
    "two cases": ("crosssitedelay = 2000", "CROSSSUBNETTHRESHOLD = 9", 7, "is another name for CrossSubnet"),
    "two array tables": ("[array]", "[san]\n[array]", 25, "is another name for san"),
    "reserve too large": ("reserve_mb = 4096", "reserve_mb = 8192", 19, "leaves none of 8192 MB"),
    "reserve without memory": ("memory_mb = 8192\nmemory_res", "memory_res", 18, "set memory_mb"),
    "witness site in other case": ('"Leeds"', '"london"', 22, "use 'London'"),
    "site of a disk witness": ('kind = "file-share"', 'kind = "disk"', 22, "set sites in [san]"),
    "unknown array site": ('["London",', '["Londres",', 25, "no node is in site 'Londres'"),
    "unknown volume site": ('1\nsite = "Manchester"', '1\nsite = "Leeds"', 32, "no node is in site 'Leeds'"),
    "LUN too large": ('"64 TB"', '"65 TB"', 28, "from 1 MiB to 64 TiB"),
}


@pytest.mark.parametrize("case", [*BAD_VALUES, *BAD_COMBINATIONS])
def test_mistake_is_reported_with_its_line(case: str) -> None:
    """The JSON Schema also finds each mistake that concerns a single value."""
    old, new, line, words = (BAD_VALUES | BAD_COMBINATIONS)[case]
    text = REAL.replace(old, new)
    found = problems(text)
    assert any(at == line and words in message for at, message in found), found
    assert VALIDATOR.is_valid(tomllib.loads(text)) is (case in BAD_COMBINATIONS)


@pytest.mark.parametrize(
    "file", [*ROOT.glob("examples/labs/*.toml"), *ROOT.glob("compose/*.toml")], ids=lambda file: file.name
)
def test_json_schema_accepts_the_example_labs(file: Path) -> None:
    """The validator is that of jsonschema-rs."""
    VALIDATOR.validate(tomllib.loads(file.read_text(encoding="utf-8")))


def test_json_schema_is_valid_and_accepts_generated_labs() -> None:
    """Generated files start with the line that points an editor to the schema."""
    jsonschema_rs.meta.validate(json.loads(render_json_schema()))
    VALIDATOR.validate(tomllib.loads(REAL))
    for text in (render("A", "lab.toml"), render_sized("A", "lab.toml", nodes=4, vms=30, sites=2)):
        assert text.startswith("#:schema ./lab.schema.json\n")
        VALIDATOR.validate(tomllib.loads(text))


@pytest.mark.parametrize(("nodes", "vms", "sites"), [(1, 0, 1), (5, 51, 2), (64, MAX_VMS, 3)])
def test_generated_lab_has_the_requested_size(nodes: int, vms: int, sites: int) -> None:
    """The largest lab has the limits of Windows Server."""
    lab = lab_file.parse(render_sized("A", "lab.toml", nodes=nodes, vms=vms, sites=sites))
    assert (len(lab.nodes), len(lab.vms), len({node.site for node in lab.nodes})) == (nodes, vms, sites)
