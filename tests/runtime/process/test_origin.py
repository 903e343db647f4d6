"""Which requests count as coming from a page of another site."""

import pytest

from runtime.process.origin import is_foreign


@pytest.mark.parametrize(
    ("origin", "host", "foreign"),
    [
        (None, "switch:8081", False),
        ("http://127.0.0.1:8081", "127.0.0.1:8081", False),
        ("http://[::1]:8081", "[::1]:8081", False),
        ("http://localhost:8081", "LOCALHOST:8081", False),
        ("http://localhost:8082", "localhost:8081", True),
        ("http://rebound.example:8081", "rebound.example:8081", True),
        ("null", "localhost:8081", True),
        ("http://[", "[", True),
        ("http://localhost", None, True),
    ],
)
def test_origin_must_match_a_host_that_cannot_be_rebound(origin: str | None, host: str | None, foreign: bool) -> None:
    """Clients without an Origin and the server's own pages are accepted."""
    assert is_foreign(origin, host) is foreign
