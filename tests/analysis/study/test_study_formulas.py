"""Checks the Monte Carlo results against closed formulas.

Each tolerance is about four standard errors for the number of incidents simulated.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from analysis.study.monte_carlo import YEAR_S, Interval, nines
from analysis.study.study_file import Distribution, RandomDuration, Rate
from analysis.study.years import QUORUM
from tests.analysis.study.study_bench import HOUR, rate, run, study, topology, unavailability

MTTF, MTTR = 200.0, 10.0
A = MTTF / (MTTF + MTTR)


def test_single_host_matches_the_availability_formula() -> None:
    """Availability is MTTF / (MTTF + MTTR), with the time to form the cluster added to each repair."""
    for wait_s in (0.0, 2 * HOUR):
        tally = run(study(150, host=rate(MTTF, MTTR)), topology(1), wait_s)
        down_h = MTTR + wait_s / HOUR
        # The host's next time to failure starts while the VM is still booting, so the cycle is MTTF + MTTR.
        assert unavailability(tally) == pytest.approx(down_h / (MTTF + MTTR), rel=0.08)
        assert tally.down_s["host"] == sum(tally.down_s.values())


def test_fixed_times_give_an_exact_result() -> None:
    """Without randomness, the downtime is the number of cycles times the repair time."""
    hours = 8766.0
    tally = run(study(1, host=rate(99, 1, Distribution.FIXED)), topology(1), 0.0)
    assert sum(tally.down_s.values()) == pytest.approx(int(hours // 100) * HOUR)
    assert tally.longest_s == pytest.approx(HOUR)


def test_two_hosts_with_static_votes_and_no_witness_are_in_series() -> None:
    """Both votes are needed, so availability is A squared, which is worse than one host."""
    tally = run(study(150, host=rate(MTTF, MTTR)), topology(2, dynamic=False), 0.0)
    # The survivor's quorum lease would add some uptime, but all waits are 0 here.
    assert unavailability(tally) == pytest.approx(1 - A * A, rel=0.08)


def test_two_hosts_with_static_votes_and_a_witness_are_in_parallel() -> None:
    """The VM is down only while both hosts are down, and during each failover."""
    takeover_s = 360.0
    for wait_s in (0.0, takeover_s):
        tally = run(study(500, host=rate(MTTF, MTTR)), topology(2, witness=True, dynamic=False), wait_s)
        both = (1 - A) ** 2
        takeovers = A * A * 2 / MTTF / 2  # either host fails; half of the failures hit the VM's owner
        returns = 2 * (1 - A) * A / MTTF  # after a double failure the cluster must form again
        expected = both + (takeovers + returns) * wait_s / HOUR
        assert unavailability(tally) == pytest.approx(expected, rel=0.12)


def test_two_hosts_without_a_witness_are_no_better_than_one() -> None:
    """Dynamic quorum leaves one host with the only vote, and the other cannot continue without it."""
    years = study(250, host=rate(MTTF, MTTR))
    alone = unavailability(run(years, topology(1), 0.0))
    pair = run(years, topology(2, dynamic=True), 0.0)
    assert unavailability(pair) == pytest.approx(alone, rel=0.12)
    assert pair.down_s[QUORUM] > 0.8 * sum(pair.down_s.values()), "most downtime is due to quorum"


def test_one_repair_crew_matches_palms_formula() -> None:
    """With two hosts and one crew, the second failed host waits for the first repair."""
    rho = MTTR / MTTF
    both_down = 2 * rho**2 / (1 + 2 * rho + 2 * rho**2)
    pair = topology(2, witness=True, dynamic=False)
    tally = run(study(500, crews=1, host=rate(MTTF, MTTR)), pair, 0.0)
    assert unavailability(tally) == pytest.approx(both_down, rel=0.12)


def test_the_array_is_in_series_with_everything() -> None:
    """Adding hosts does not help while the only array is down."""
    tally = run(study(150, array=rate(MTTF, MTTR)), topology(4, witness=True), 0.0)
    assert unavailability(tally) == pytest.approx(1 - A, rel=0.08)
    assert tally.down_s["array"] == sum(tally.down_s.values())


def test_guest_failures_are_repaired_in_place() -> None:
    """Guest OS and application failures are in series and never cause a failover."""
    rates = {"guest_os": rate(MTTF, 2.0), "application": rate(MTTF / 2, 1.0)}
    tally = run(study(60, None, **rates), topology(3, witness=True), 12 * HOUR)
    work = 1 / (1 + 2.0 / MTTF + 1.0 / (MTTF / 2))
    assert unavailability(tally) == pytest.approx(1 - work, rel=0.08)


def test_redundant_network_and_path_failures_cause_no_downtime() -> None:
    """No VM moves when heartbeat networks fail, or when one of two paths does."""
    wide = replace(topology(3), paths=2)
    assert unavailability(run(study(60, bus=rate(MTTF, MTTR)), wide, HOUR)) == 0.0
    tally = run(study(60, path=rate(50 * MTTF, 1.0)), wide, 60.0)
    assert unavailability(tally) < 1e-5


def test_weibull_times_keep_their_mean() -> None:
    """`mttf_h` is the mean for every shape."""
    steep = Rate(
        RandomDuration(MTTF * HOUR, Distribution.WEIBULL, 3.0), RandomDuration(MTTR * HOUR, Distribution.WEIBULL, 0.7)
    )
    tally = run(study(150, host=steep), topology(1), 0.0)
    assert unavailability(tally) == pytest.approx(1 - A, rel=0.08)


def test_interval_uses_students_t() -> None:
    """The interval spans 2.0227 standard errors on each side of the mean, clamped at zero."""
    interval = Interval.of([0.0, 2.0] * 20)
    half = 2.0227 * (40 / 39) ** 0.5 / 40**0.5
    assert (interval.mean, interval.low, interval.high) == pytest.approx((1.0, 1.0 - half, 1.0 + half))
    assert Interval.of([0.0] * 39 + [1.0]).low == 0.0


def test_interval_covers_the_true_value() -> None:
    """About 38 of 40 intervals should contain the true value; fewer than 33 means that they are too narrow."""
    covered = 0
    for number in range(40):
        shares = [
            unavailability(run(study(1, host=rate(MTTF, MTTR)), topology(1), 0.0, f"{number}/{replication}"))
            for replication in range(40)
        ]
        interval = Interval.of(shares)
        # Each run starts with the host up, which slightly lowers the true unavailability over one year.
        begin = (1 - A) ** 2 * MTTF * HOUR / YEAR_S
        covered += interval.low <= 1 - A - begin <= interval.high
    assert covered >= 33


def test_nines() -> None:
    """99.9 % is three nines; without any observed downtime the number is undefined."""
    assert nines(0.001) == pytest.approx(3.0)
    assert nines(0.0) is None
