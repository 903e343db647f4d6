"""A console leaves the CPU to the lab's processes."""

import os
from pathlib import Path

import psutil
import pytest

from frontends.cli.lab.console import KEEP_PRIORITY_VARIABLE, NICENESS
from tests.frontends.console.conftest import link_of, start_console, stop_console
from tests.support.hvc import Hvc

pytestmark = pytest.mark.system


@pytest.mark.parametrize(("keep", "increase"), [("", NICENESS), ("1", 0)])
def test_started_console_lowers_its_priority_unless_told_to_keep_it(keep: str, increase: int, tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    hvc.environment[KEEP_PRIORITY_VARIABLE] = keep
    with start_console(hvc) as process:
        try:
            link_of(process)
            assert psutil.Process(process.pid).nice() == min(os.nice(0) + increase, 19)
        finally:
            stop_console(process)
