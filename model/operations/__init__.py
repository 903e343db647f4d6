"""The operations with which an operator changes a running cluster. Each is one frozen, typed and documented value.

An operation says what to change, not what the whole object should become. It travels unchanged from the caller to the
leader, which decides it in `node.core.requests`. Everything else is derived from the definition:

- the protobuf message and the Python client, by `make generate`;
- the API route and the console's action, named after the class: `SetNode` is `POST /set-node`;
- the `hvc` command, unless `frontends.cli` has a command of that name with an irregular syntax;
- the scenario step, and the values that a campaign draws.

`definition` describes the parts of an operation. Work outside the cluster, such as creating a LUN, is a step in
`preparation` or in `orchestrator.operate`. Faults are not operations; see `model.scenario.faults`.
"""

from .checkpoints import *  # noqa: F403
from .cluster import *  # noqa: F403
from .definition import ALL_OPERATIONS as ALL_OPERATIONS
from .definition import OPERATIONS as OPERATIONS
from .definition import Operation as Operation
from .definition import Ref as Ref
from .fault_domains import *  # noqa: F403
from .groups import *  # noqa: F403
from .hardware import *  # noqa: F403
from .luns import *  # noqa: F403
from .nodes import *  # noqa: F403
from .placement import *  # noqa: F403
from .role_edits import *  # noqa: F403
from .roles import *  # noqa: F403
from .settings import *  # noqa: F403
from .storage import *  # noqa: F403
from .vhds import *  # noqa: F403
from .vms import *  # noqa: F403
from .volumes import *  # noqa: F403
