"""The meaning of scenario expectations with and without quorum."""

import pytest

from model.scenario.scenario import Expectation, GroupObservation, Observation, unmet

NO_LEADER = Observation(running={"D1": (), "D2": ("HyperV-1",)})


@pytest.mark.parametrize(
    ("names", "met"), [(("D1",), True), (("D2",), False), (("D1", "D2"), False), (("all",), False), (("D3",), True)]
)
def test_without_quorum_vm_is_down_when_it_runs_nowhere(names: tuple[str, ...], met: bool) -> None:
    """No node can report it as offline, so `down` means that it is not running."""
    assert (unmet(Expectation(1, down=names), NO_LEADER, Observation()) == "") is met


def test_with_quorum_pending_vm_is_not_down() -> None:
    """It is not running yet, but it is neither offline nor failed."""
    seen = Observation({"D1": GroupObservation("PENDING", "HyperV-1", 2)}, {"HyperV-1": "UP"})
    assert unmet(Expectation(1, down=("D1",)), seen, Observation())


def test_no_vm_is_online_without_quorum() -> None:
    """A node that still runs the VM is about to stop it."""
    assert unmet(Expectation(1, online=("D2",)), NO_LEADER, Observation()) == "no node leads"
