"""What a scenario's expectations mean where nobody has quorum."""

from __future__ import annotations

import pytest

from model.scenario.scenario import Expectation, GroupObservation, Observation, unmet

NOBODY_LEADS = Observation(running={"D1": (), "D2": ("HyperV-1",)})


@pytest.mark.parametrize(
    ("names", "met"), [(("D1",), True), (("D2",), False), (("D1", "D2"), False), (("all",), False), (("D3",), True)]
)
def test_without_quorum_a_vm_is_down_once_it_runs_nowhere(names: tuple[str, ...], met: bool) -> None:
    """No node can say that it is offline; that it does not run is what a reader means."""
    assert (unmet(Expectation(1, down=names), NOBODY_LEADS, Observation()) == "") is met


def test_with_quorum_a_vm_that_is_about_to_start_is_not_down() -> None:
    """It runs nowhere yet, but nobody has taken it offline, and it has not failed."""
    seen = Observation({"D1": GroupObservation("PENDING", "HyperV-1", 2)}, {"HyperV-1": "UP"})
    assert unmet(Expectation(1, down=("D1",)), seen, Observation())


def test_nothing_is_online_without_quorum() -> None:
    """Whoever runs it then is about to stop it."""
    assert unmet(Expectation(1, online=("D2",)), NOBODY_LEADS, Observation()) == "no node leads"
