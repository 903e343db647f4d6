"""Sizes in messages."""

import pytest

from model.formats.wording import describe_size


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0 B"), (512, "512 B"), (64 << 20, "64 MiB"), ((64 << 20) - 4096, "63.9 MiB"), (1 << 50, "1024 TiB")],
)
def test_size_uses_the_largest_unit_and_is_rounded_down(size: int, text: str) -> None:
    """Rounding up would report more free space than there is."""
    assert describe_size(size) == text
