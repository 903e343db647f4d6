"""The lab file that `hvc new lab` writes: three nodes, a disk witness and one VM."""

from __future__ import annotations

from typing import Final

TEMPLATE: Final = """\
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

# Cluster properties use their Windows names, in snake case and with a unit.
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
# paths = 2                # number of array ports; every node has one path to each
# ports = [3260]

[network]
# bind = "127.0.0.1"       # the address that all processes listen on
"""


def render(name: str, file: str) -> str:
    """Return the text of a lab file for cluster `name`. `file` is the file name that its comments mention."""
    return TEMPLATE.format(name=name, file=file)
