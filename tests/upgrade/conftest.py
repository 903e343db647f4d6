"""Fixtures for the state that earlier builds have stored."""

from pathlib import Path

import pytest

from .archives import FORMATS, Frozen


@pytest.fixture(params=FORMATS, ids="format-{}".format)
def frozen(request: pytest.FixtureRequest, tmp_path: Path) -> Frozen:
    """A private copy of each archive."""
    return Frozen.unpack(request.param, tmp_path)
