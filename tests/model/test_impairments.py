"""What an impaired link does to messages."""

import random

import pytest

from model.links.impairment import Traffic, transit
from model.scenario.faults import DegradeLinks

FLAPPING = DegradeLinks(loss="100%", duration="1s", every="5s")


@pytest.mark.parametrize(
    ("fault", "now", "datagram", "stream"),
    [
        (DegradeLinks(delay="0.2s"), 7, (200_007,), (200_007,)),
        (DegradeLinks(delay="200ms", duration="1ms"), 1000, (1000,), (1000,)),
        (DegradeLinks(rate="8Mbit", delay="1ms"), 0, (2000,), (2000,)),
        (DegradeLinks(mtu=1000), 0, (0,), (0,)),
        (DegradeLinks(mtu=999), 0, (), ()),
        (DegradeLinks(duplicate="100%"), 0, (0, 100_000), (0,)),
        (FLAPPING, 0, (), (1_400_000,)),  # sent again after 0.2, 0.6 and 1.4 s
        (FLAPPING, 1_000_000, (1_000_000,), (1_000_000,)),
        (FLAPPING, 5_900_000, (), (6_100_000,)),
    ],
)
def test_arrivals_of_1000_bytes(
    fault: DegradeLinks, now: int, datagram: tuple[int, ...], stream: tuple[int, ...]
) -> None:
    for traffic, expected in ((Traffic.DATAGRAM, datagram), (Traffic.STREAM, stream)):
        assert transit([fault.impairment()], traffic, 1000, now, 0, lambda: 0.5).arrivals == expected


def test_full_queue_drops_datagrams_and_delays_streams() -> None:
    link = [DegradeLinks(rate="1KiB/s").impairment()]
    assert transit(link, Traffic.DATAGRAM, 1024, 0, 2_000_000, random.random) == ((), 2_000_000)
    assert transit(link, Traffic.STREAM, 1024, 0, 2_000_000, random.random) == ((3_000_000,), 3_000_000)


def test_loss_and_jitter_have_the_given_distribution() -> None:
    link = [DegradeLinks(delay="10ms", jitter="4ms", loss="25%").impairment()]
    draw = random.Random(1).random
    arrivals: list[int] = []
    for _ in range(4000):
        arrivals += transit(link, Traffic.DATAGRAM, 100, 0, 0, draw).arrivals
    assert len(arrivals) == pytest.approx(3000, abs=100)
    assert (min(arrivals), max(arrivals)) == pytest.approx((6000, 14_000), abs=50)
