"""A short sample of `make bench NAME=soak`, and the checks that it applies."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tools.bench.soak.usage import LOG_BOUND_BYTES, ProcessUsage, Samples

ROOT = Path(__file__).parents[2]


@pytest.mark.system
@pytest.mark.needs("wrk", "curl")
def test_lab_serves_third_party_clients_without_leaking() -> None:
    """Twenty seconds under `ulimit -n 1024`, with more connections than a switch that leaks could relay."""
    options = ["--minutes=0.33", "--connections=4300", "--no-browser", "--json"]
    done = subprocess.run(
        [sys.executable, "-m", "tools.bench", "soak", *options], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert (report["problems"], done.returncode) == ([], 0), done.stderr
    figures = report["figures"]
    assert figures["without faults"]["connections"] >= 4_300
    assert figures["soak"]["flaps"] >= 1
    assert {"switch", "console", "san", "bus-A", "HyperV-1"} <= set(figures)
    assert figures["logs"]["rotated"] >= 1


@pytest.mark.parametrize(
    ("samples", "problem"),
    [
        (Samples({"switch": ProcessUsage([20, 900, 900], [1, 1, 1])}), "switch has 900 file descriptors after"),
        (Samples({"switch": ProcessUsage([20, 1_024, 20], [1, 1, 1])}), "switch used 1024 of its 1024"),
        (
            Samples({"console": ProcessUsage([20] * 3, [50_000, 60_000, 70_000])}),
            "the memory of console grew by 10000 KiB",
        ),
        (Samples(log_bytes={"logs/bus-A.log": LOG_BOUND_BYTES + 1}), "logs/bus-A.log reached"),
    ],
)
def test_each_kind_of_growth_fails_the_soak_test(samples: Samples, problem: str) -> None:
    """Leaked descriptors, exhausted descriptors, growing memory and an unrotated log are each reported."""
    (found,) = samples.problems()
    assert found.startswith(problem)
