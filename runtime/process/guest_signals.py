"""The signals with which a fault freezes and thaws a guest node, through the worker process that is its parent.

SIGCONT would not do. The node must stay frozen when its VM resumes or moves, and a thaw must not resume a paused VM.
"""

import signal
from typing import Final

WORKER_MODULE: Final = "node.vm.worker"
FREEZE: Final = signal.SIGUSR1
THAW: Final = signal.SIGUSR2
