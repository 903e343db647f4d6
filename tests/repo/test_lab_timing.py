"""The labs of the tests get their detection time from tests/support/timing.py."""

import pytest

from model.lab import lab_file
from tests.support.timing import patient


@pytest.mark.parametrize("properties", ["", "properties = { failover_threshold = 7 }", "[properties]\n"])
@pytest.mark.parametrize(("timing", "threshold"), [('timing = "lab"', 50), ("time_scale = 0.25", 20), ("", 10)])
def test_detection_time_is_lengthened_but_never_shortened(properties: str, timing: str, threshold: int) -> None:
    text = f'node = [{{ name = "A" }}]\n{properties}\n[cluster]\nname = "LAB"\n{timing}'
    assert lab_file.parse(patient(text, detection_s=5)).properties.same_subnet_threshold == threshold
