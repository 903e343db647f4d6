"""The lab files that `hvc new lab` writes: a commented starter lab, or a lab of a given size."""

import math
from collections.abc import Iterator
from typing import Final

from model.formats.toml_writer import format_value

from .schema import SCHEMA_LINE

VMS_PER_VOLUME: Final = 50
VM_GIB: Final = 16

TEMPLATE: Final = """\
{schema}
# An hvcluster lab. Start it with `hvc up {file}` and stop it with `hvc down`.
#
# VM D1 runs on HyperV-1 and is stored in D1.vhd on LUN 2 of a SAN array. HyperV-2 and HyperV-3 are configured
# identically and see the same storage. If HyperV-1 fails, another node takes over the LUN and restarts D1 at the
# same address.

[cluster]
name = "{name}"           # up to 15 characters; labs with different names can run side by side
profile = "ws2012r2"       # ws2008r2 ws2012 ws2012r2 ws2016 ws2019 ws2022 ws2025: sets behaviour and defaults
timing = "lab"             # "windows": real timings; "lab": ten times faster, with connection-loss detection
# time_scale = 0.1         # multiplies every duration, 0.01 to 10; 1.0 is real time

# Write cluster properties in snake case with a unit, or as in Windows: SameSubnetThreshold = 10.
[properties]
# same_subnet_delay_ms = 1000        # time between heartbeats on each network
# same_subnet_threshold = 10         # missed heartbeats before a route is down
# connection_loss_detection = true   # detect a dead process from its lost connections
# dynamic_quorum = true
# lower_quorum_priority_node_id = 0  # the node that loses its vote first in a tie

[[node]]
name = "HyperV-1"          # id and weight both default to 1

[[node]]
name = "HyperV-2"

[[node]]
name = "HyperV-3"

[[lun]]
id = 1                     # the disk witness
size = "64 MiB"

[[lun]]
id = 2                     # holds D1.vhd
size = "16 GiB"            # sparse: only written blocks use space; `hvc probe` takes 7.7 days to fill it

[witness]
lun = 1                    # remove [witness] for Node Majority

[[vm]]
name = "D1"
lun = 2                    # each VM needs its own LUN, because reservations are per LUN
owner = "HyperV-1"         # the initial owner
# preferred = ["HyperV-1", "HyperV-2"]   # preferred owners, in order
# possible = ["HyperV-1", "HyperV-2"]    # possible owners; the default is every node
boot_delay_ms = 2000       # guest boot time; multiplied by time_scale like every duration
# port = 8081              # client port on the virtual switch; the default is a free port

[buses]
kind = "auto"              # "mosquitto", "embedded", or "auto" to use Mosquitto if it is installed
# ports = [1883, 1884]

[san]
paths = 2                  # number of array ports; every node has one path to each
# ports = [3260, 3261]

[network]
# bind = "127.0.0.1"       # the address that all processes listen on
# secure = true            # mutual TLS; required for any address but loopback
"""


def render(name: str, file: str) -> str:
    """Return the text of a lab file for cluster `name`. `file` is the file name that its comments mention."""
    return TEMPLATE.format(schema=SCHEMA_LINE, name=name, file=file)


def render_sized(name: str, file: str, *, nodes: int, vms: int, sites: int) -> str:
    """Return the text of a lab file with `nodes` hosts, spread evenly over `sites` sites, and `vms` VMs on volumes."""
    head = f"""\
{SCHEMA_LINE}
# An hvcluster lab. Start it with `hvc up {file}` and stop it with `hvc down`.

[cluster]
name = "{name}"
profile = "ws2022"
timing = "lab"             # "windows": real timings; "lab": ten times faster, with connection-loss detection
# memory_reserve_mb = 4096 # the memory that each host keeps for itself; 2048 by default
"""
    site_names = [f"Site-{number}" for number in range(1, sites + 1)] if sites > 1 else []
    return "\n".join([head, *_nodes(nodes, site_names), *_witness(site_names), _array(site_names), *_vms(vms)])


def _nodes(count: int, sites: list[str]) -> Iterator[str]:
    for index in range(count):
        site = f'site = "{sites[index * len(sites) // count]}"\n' if sites else ""
        yield f'[[node]]\nname = "HyperV-{index + 1}"\n{site}# memory_mb = 262144       # the default is unlimited\n'


def _witness(sites: list[str]) -> Iterator[str]:
    """Yield a disk witness for a single site. Several sites get a file share witness."""
    if sites:
        yield '[witness]\nkind = "file-share"\n# site = "Site-1"          # the default is outside all sites\n'

    else:
        yield '[witness]\nlun = 1\n\n[[lun]]\nid = 1\nsize = "64 MiB"\n'


def _array(sites: list[str]) -> str:
    text = "[san]\npaths = 2                  # each host has two paths to the array\n"
    if sites:
        text += f"sites = {format_value(sites)}  # each site has a synchronous copy of the array\n"
    return text


def _vms(count: int) -> Iterator[str]:
    volumes = math.ceil(count / VMS_PER_VOLUME)
    for number in range(1, volumes + 1):
        yield f'[[lun]]\nid = {number + 1}\nsize = "1 TB"              # sparse: only written blocks use space\n'
        yield f'[[volume]]\nname = "Volume{number}"\nlun = {number + 1}\n'
    for index in range(count):
        volume = f"Volume{index % volumes + 1}"
        yield f'[[vm]]\nname = "D{index + 1}"\nvolume = "{volume}"\nsize = "{VM_GIB} GB"\nmemory_mb = 1024\n'
