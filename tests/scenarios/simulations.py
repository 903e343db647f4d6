"""One simulation of each scenario, shared by the tests that read its facts."""

import math
from functools import cache
from pathlib import Path

from sim.scenario.run import SimulationResult, run
from tests import event_limit
from tests.scenarios.files import read


@cache
def played(path: Path) -> SimulationResult:
    """Run a scenario in the simulator, once for all tests that read its facts."""
    with event_limit.budget(math.inf):  # `make test` runs every scenario, whichever test asks for it first
        return run(read(path), with_verdict=True)
