"""The image that the Docker tests run."""

import os

import pytest

from tests.docker import engine


@pytest.fixture(scope="session")
def image() -> str:
    """Build the image unless HVC_IMAGE names one, and return its name."""
    if not os.environ.get("HVC_IMAGE"):
        engine.compose("hvcluster-build", "build", "definition")
    return engine.IMAGE
