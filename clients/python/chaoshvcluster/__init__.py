"""hvcluster for the Chaos Toolkit: a lab of its own for an experiment, faults as actions, and probes that fail.

`control` gives an experiment its lab. `actions` has every fault and every request of an operator, `probes` what should
hold. `more_actions.mend` is the rollback for all of them: it undoes what was done, and nothing where nothing was done.
"""

from __future__ import annotations

from chaoslib.discovery.discover import discover_actions, discover_probes, initialize_discovery_result
from chaoslib.types import Discovery

NAME = "hvcluster-client"
VERSION = "0.1.0"


def discover(discover_system: bool = True) -> Discovery:
    """What `chaos discover hvcluster-client` lists."""
    found = initialize_discovery_result(NAME, VERSION, "hvcluster")
    found["activities"] += discover_actions("chaoshvcluster.actions")
    found["activities"] += discover_actions("chaoshvcluster.more_actions")
    found["activities"] += discover_probes("chaoshvcluster.probes")
    return found
