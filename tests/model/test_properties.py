"""Defaults, validation and scaling of cluster properties."""

from dataclasses import fields

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.cluster.properties import LIMITS, PROFILES, Properties, Timing, defaults, lease_us, problems, with_values
from model.values import replace


@pytest.mark.parametrize("profile", PROFILES)
def test_defaults_of_every_profile_are_valid(profile: str) -> None:
    assert problems(defaults(profile)) == []


@pytest.mark.conforms("dynamic-quorum", "dynamic-witness")
def test_profiles_differ_as_windows_versions_do() -> None:
    table = {p: defaults(p) for p in PROFILES}
    assert [p for p in PROFILES if not table[p].dynamic_quorum] == ["ws2008r2"]
    assert [p for p in PROFILES if not table[p].dynamic_witness] == ["ws2008r2", "ws2012"]
    assert [p for p in PROFILES if table[p].same_subnet_threshold == 5] == ["ws2008r2", "ws2012"]
    with pytest.raises(KeyError):
        defaults("ws2003")


@pytest.mark.parametrize("name", sorted(LIMITS))
def test_limits_are_inclusive_and_enforced(name: str) -> None:
    low, high = LIMITS[name]
    kind = type(getattr(Properties(), name))
    for value in (low, high):
        found = dict(problems(replace(Properties(), **{name: kind(value)})))
        assert "choose a value from" not in found.get(name, "")
    for value in (low - 1, high + 1):
        messages = [text for broken, text in problems(replace(Properties(), **{name: kind(value)})) if broken == name]
        assert "choose a value from" in messages[0]


def test_all_problems_are_reported_together() -> None:
    wrong = replace(
        defaults("ws2008r2"), same_subnet_delay_ms=1, same_subnet_threshold=20, dynamic_quorum=True,
        guest_disk_timeout_ms=2_000, profile="ws2008r2",
    )  # fmt: skip
    assert {name for name, _ in problems(wrong)} >= {
        "same_subnet_delay_ms",
        "same_subnet_threshold",
        "dynamic_quorum",
        "guest_disk_timeout_ms",
    }
    assert ("profile", "profile 'vms' does not exist; use one of " + ", ".join(PROFILES)) in problems(
        replace(wrong, profile="vms")
    )


def test_every_number_has_limits() -> None:
    numbers = {f.name for f in fields(Properties) if type(getattr(Properties(), f.name)) in (int, float)}
    assert numbers == set(LIMITS)


def test_with_values_replaces_by_name_and_rejects_unknown_names() -> None:
    assert with_values(Properties(), {"same_subnet_delay_ms": 500}).same_subnet_delay_ms == 500
    with pytest.raises(KeyError, match="no_such"):
        with_values(Properties(), {"no_such": 1})


@given(
    st.floats(*LIMITS["time_scale"]),
    st.integers(250, 2000),
    st.integers(3, 120),
    st.integers(1000, 60_000),
)
def test_lease_expires_before_another_leader_can_be_elected(
    scale: float, delay: int, threshold: int, arbitration: int
) -> None:
    """Ongaro's dissertation, 6.4.1: lease < sticky < detection at any scale, allowing for clock drift."""
    timing = Timing.of(
        Properties(
            time_scale=scale, same_subnet_delay_ms=delay, same_subnet_threshold=threshold,
            disk_arb_interval_ms=arbitration,
        )
    )  # fmt: skip
    assert 0 < lease_us(timing.sticky) < timing.sticky < timing.detection
    assert timing.sticky - lease_us(timing.sticky) >= timing.sticky // 100
    assert timing.challenge > 2 * timing.arbitration - 2, "a holder gets two chances to defend"
    assert timing.detection == timing.delay * threshold
    assert min(timing.detection_at) == timing.detection, "the lease also ends first for a peer in another site"
    assert all(getattr(timing, f.name) >= 0 for f in fields(Timing) if f.name != "detection_at")


@pytest.mark.parametrize("time_scale", [0.01, 0.1, 1.0])
@pytest.mark.parametrize(("grace_ms", "is_outlasted"), [(500, True), (5_000, True), (11_000, False), (20_000, False)])
def test_time_scale_does_not_change_whether_a_guest_outlasts_the_loss_of_its_paths(
    time_scale: float, grace_ms: int, is_outlasted: bool
) -> None:
    timing = Timing.of(Properties(time_scale=time_scale, path_loss_grace_ms=grace_ms, guest_disk_timeout_ms=10_000))
    assert (timing.guest_disk > timing.path_grace) is is_outlasted
