"""`hvc up --compose` recognises the sources of an image, whichever tool has built it."""

from pathlib import Path

import pytest

from orchestrator.launch import container_image

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


def test_image_from_compose_is_reused_until_a_file_changes(image: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert container_image.has_current_sources(image)
    edited = container_image._context() | {Path("node/driver.py"): b""}
    monkeypatch.setattr(container_image, "_context", lambda: edited)
    assert not container_image.has_current_sources(image)
