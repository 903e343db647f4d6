"""A Chaos Toolkit extension for hvcluster.

`control` starts a lab for an experiment, `actions` injects faults and operates the cluster, and `probes` checks the
steady state. Use `more_actions.reset` as the rollback. Each example shows the `func` and the `arguments` of a
provider, which goes into an experiment like this::

    - type: action
      name: kill a host
      provider:
        type: python
        module: chaoshvcluster.actions
        func: kill
        arguments: {"name": "HyperV-3"}

The toolkit supplies `configuration`. Its key `hvcluster` is the address of a lab's console; without it, an activity
uses the lab that `control` started, or else the default address. An error marks the activity as failed.
"""

from chaoslib.discovery.discover import discover_actions, discover_probes, initialize_discovery_result
from chaoslib.types import Discovery

NAME = "hvcluster-client"
VERSION = "0.1.0"


def discover(discover_system: bool = True) -> Discovery:
    """Return the activities for `chaos discover hvcluster-client`."""
    found = initialize_discovery_result(NAME, VERSION, "hvcluster")
    found["activities"] += discover_actions("chaoshvcluster.actions")
    found["activities"] += discover_actions("chaoshvcluster.more_actions")
    found["activities"] += discover_probes("chaoshvcluster.probes")
    return found
