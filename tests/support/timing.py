"""The timing of the labs that tests start. A test sets its own only if timing is its subject."""

import os
import re
import tomllib
from typing import Final

from model.cluster.properties import LIMITS
from model.lab.lab import LAB_TIME_SCALE

MULTIPLIER: Final = float(os.environ.get("HVC_TEST_TIMING_MULTIPLIER", "1"))
"""Lengthens every time below, for a slow machine."""
DETECTION_S: Final = 4 * MULTIPLIER
"""How long a node may be silent. With the 1 s of `timing = "lab"`, a busy machine causes failovers."""
REAL_VM_DETECTION_S: Final = 6 * MULTIPLIER
"""The same beside QEMU, which takes a whole core for each guest unless it has KVM."""
TIMEOUT_S: Final = 60 * MULTIPLIER
"""The limit on a wait for a lab."""
WAIT_S: Final = 120 * MULTIPLIER
"""The limit on a wait for a guest."""
TIME_SCALE: Final = 0.2 * MULTIPLIER
"""For scenarios, which depend on the ratios of the timers. At 0.2, a node keeps its lease for 1.7 s without a CPU."""

_DEFAULT_THRESHOLD: Final = 10


def missed_heartbeats(time_scale: float, detection_s: float = DETECTION_S) -> int:
    """Return the `same_subnet_threshold` that gives a detection time, between the default and the property's limit."""
    _, highest = LIMITS["same_subnet_threshold"]
    return min(max(round(detection_s / time_scale), _DEFAULT_THRESHOLD), int(highest))


def patient(text: str, detection_s: float = DETECTION_S) -> str:
    """Return a lab file with the tests' detection time. Its layout is kept, because tests edit it and append to it."""
    document = tomllib.loads(text)
    cluster = document["cluster"]
    time_scale = cluster.get("time_scale", LAB_TIME_SCALE if cluster.get("timing") == "lab" else 1)
    setting = f"same_subnet_threshold = {missed_heartbeats(time_scale, detection_s)}"
    if "properties" not in document:
        return f"properties = {{ {setting} }}\n{text}"
    if "[properties]\n" in text:
        return text.replace("[properties]\n", f"[properties]\n{setting}\n")
    return re.sub(r"^properties = \{", rf"\g<0> {setting},", text, count=1, flags=re.MULTILINE)
