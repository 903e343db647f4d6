"""The faults of the simulator, process labs and container labs. Each is one frozen, typed and documented value.

A fault is a verb and a target. It is defined like an operation (see `model.operations.definition`), but it is done to
the cluster, not by it. Its scenario step and reference come from the definition. If it has a `SPEC`, so do its `hvc`
command, API route and client method.

A fault also states its repair, what it takes away, and how it is drawn. Chaos runs, the undo record, the watcher, the
verdict and the campaigns read that. `sim.faults.injector` carries it out in the simulator, and
`orchestrator.operate.faults.injection` in running labs.
"""

from .definition import *  # noqa: F403
from .guests import *  # noqa: F403
from .links import *  # noqa: F403
from .processes import *  # noqa: F403
from .storage import *  # noqa: F403
from .vms import *  # noqa: F403
