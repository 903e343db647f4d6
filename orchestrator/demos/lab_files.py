"""The lab files of the demos, which `hvc demo NAME --show-lab` prints."""

from typing import Final

from model.lab import lab_file
from model.lab.lab import Lab
from model.values import replace

HOST_CLUSTER: Final = """\
[cluster]
name = "DEMO"
timing = "lab"                  # ten times faster than Windows

[[node]]
name = "HyperV-1"

[[node]]
name = "HyperV-2"

[[node]]
name = "HyperV-3"

[witness]
lun = 1

[[lun]]
id = 1
size = "64 MiB"

[[lun]]
id = 2
size = "16 GiB"

[[vm]]
name = "D1"
lun = 2
owner = "HyperV-1"
boot_delay_ms = 2000
"""
_HOST_1: Final = """\
[cluster]
name = "HOSTS"
timing = "lab"                  # ten times faster than Windows

[[node]]
name = "HyperV-1"
"""
_HOST_2: Final = """
[[node]]
name = "HyperV-2"

[witness]
lun = 1

[[lun]]
id = 1                          # the host cluster's witness
size = "16 MiB"
"""
_DISKS: Final = """
[[lun]]
id = 2                          # the disk of VM G1
size = "16 GiB"

[[lun]]
id = 3                          # the disk of VM G2
size = "16 GiB"
"""
_GUESTS: Final = """
[[guest_cluster]]
name = "GUESTS"
timing = "lab"
witness.lun = 10

[[guest_cluster.node]]
name = "G1"
lun = 2
owner = "HyperV-1"
boot_delay_ms = 15000           # booting takes longer than a failover{first}

[[guest_cluster.node]]
name = "G2"
lun = 3
owner = "{host}"
boot_delay_ms = 15000{second}

[[guest_cluster.lun]]
id = 10                         # the guest cluster's witness, masked from the hosts
size = "16 MiB"

[[guest_cluster.lun]]
id = 11
size = "16 MiB"

[[guest_cluster.role]]
name = "Orders"
lun = 11
owner = "G1"
boot_delay_ms = 0
"""
_D1: Final = """
[[lun]]
id = 4
size = "2 MiB"

[[vm]]
name = "D1"                     # protected only by the host cluster
lun = 4
owner = "HyperV-1"
"""
_D2: Final = """
[[lun]]
id = 5
size = "2 MiB"

[[vm]]
name = "D2"
lun = 5
owner = "HyperV-2"
"""


def _vm(name: str, lun: int, owner: str) -> str:
    return f'\n[[lun]]\nid = {lun}\nsize = "16 GiB"\n\n[[vm]]\nname = "{name}"\nlun = {lun}\nowner = "{owner}"\n'


def _pinned(host: str) -> str:
    return f'\npossible = ["{host}"]         # pinned: no other host restarts this VM'


GUEST_CLUSTER: Final = (
    _HOST_1 + _HOST_2 + _DISKS + _GUESTS.format(host="HyperV-2", first=_pinned("HyperV-1"), second=_pinned("HyperV-2"))
)
SINGLE_HOST: Final = _HOST_1 + _DISKS + _GUESTS.format(host="HyperV-1", first="", second="")
BOTH: Final = _HOST_1 + _HOST_2 + _DISKS + _GUESTS.format(host="HyperV-2", first="", second="")
INSIDE_FAILURE: Final = _HOST_1 + _HOST_2 + _DISKS + _D1 + _D2 + _GUESTS.format(host="HyperV-2", first="", second="")
RECOVERY: Final = _HOST_1 + _HOST_2 + _D1
QUORUM: Final = (
    _HOST_1
    + """
[[node]]
name = "HyperV-2"

[[node]]
name = "HyperV-3"

[witness]
kind = "file-share"

[properties]
arbitration_delay_ms = 20000    # so that a slow reply on a busy machine does not fail the witness
witness_restart_interval_ms = 300000  # retry a failed witness after 5 minutes, instead of 15
"""
    + _vm("D1", 1, "HyperV-1")
)
SPLIT_BRAIN: Final = (
    """\
[cluster]
name = "SITES"
profile = "ws2022"
timing = "lab"                  # ten times faster than Windows

[properties]
resiliency_level = 0            # fail over immediately, instead of waiting four minutes for isolated hosts
auto_balancer_mode = 0
same_subnet_threshold = 20      # as between the sites, so that a busy machine does not split a site
arbitration_delay_ms = 20000    # the holder has equally long to defend the witness

[[node]]
name = "HyperV-1"
site = "North"

[[node]]
name = "HyperV-2"
site = "North"

[[node]]
name = "HyperV-3"
site = "South"

[[node]]
name = "HyperV-4"
site = "South"

[witness]
kind = "cloud"                  # outside both sites
"""
    + _vm("D1", 1, "HyperV-1")
    + _vm("D2", 2, "HyperV-3")
)
PATCH_NIGHT: Final = QUORUM + _vm("D2", 2, "HyperV-2")
POSTGRES: Final = """\
[cluster]
name = "POSTGRES"
time_scale = 0.5                # twice as fast as Windows; a guest's boot takes real time

[[node]]
name = "HyperV-1"

[[node]]
name = "HyperV-2"

[witness]
lun = 1

[[lun]]
id = 1
size = "16 MiB"

[[lun]]
id = 2
size = "16 GiB"

[[volume]]
name = "Volume1"
lun = 2

[[vm]]
name = "DB"
volume = "Volume1"
image = {image}
ports = [5432]                  # the user postgres needs no password
memory = "256 MiB"

[vm.readiness]                  # log in and out again, in PostgreSQL's protocol
send = "\\u0000\\u0000\\u0000\\u0017\\u0000\\u0003\\u0000\\u0000user\
\\u0000postgres\\u0000\\u0000X\\u0000\\u0000\\u0000\\u0004"
expect = "server_version"
timeout_s = 10
boot_s = 600
"""


def read(text: str, connection_loss: bool = False) -> Lab:
    """Parse a lab file, and turn connection loss detection on or off in all of its clusters."""

    def configure(lab: Lab) -> Lab:
        properties = replace(lab.properties, connection_loss_detection=connection_loss)
        return replace(lab, properties=properties, nested=tuple(configure(nested) for nested in lab.nested))

    return configure(lab_file.parse(text))
