"""The dashboard and the rules as files: what Grafana's own models and Prometheus' own tools say of them."""

from __future__ import annotations

import json
import subprocess
from enum import Enum, EnumType
from typing import Any, get_args, get_type_hints

import pytest
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard

from tests.frontends.console.prometheus import MISSING, WATCH


def lost(written: Any, read: Any, where: str = "") -> list[str]:
    """What a file says and its reader does not know: paths to it."""
    if isinstance(written, dict) and isinstance(read, dict):
        return [path for key, value in written.items() for path in lost(value, read.get(key), f"{where}.{key}")]
    if isinstance(written, list) and isinstance(read, list) and len(written) == len(read):
        return [
            path for at, pair in enumerate(zip(written, read, strict=True)) for path in lost(*pair, f"{where}[{at}]")
        ]
    return [] if written == read else [where]


def strange(read: object) -> list[str]:
    """Words in a dashboard, as it was read, that are none of those that Grafana has for them."""
    if isinstance(read, list | dict):
        return [word for part in (read.values() if isinstance(read, dict) else read) for word in strange(part)]
    if not type(read).__module__.startswith("grafana_foundation_sdk") or isinstance(read, Enum):
        return []
    found = []
    for name, hint in get_type_hints(type(read)).items():
        value = getattr(read, name)
        kinds = [kind for kind in get_args(hint) or (hint,) if isinstance(kind, EnumType)]
        if kinds and value is not None and not any(value in list(kind) for kind in kinds):
            found.append(f"{type(read).__name__}.{name}: {value}")
        found += strange(value)
    return found


def test_grafana_knows_everything_that_the_dashboard_says() -> None:
    """A: the dashboard is held against the schema that Grafana publishes: no key and no word in it is unknown."""
    register_default_plugins()
    text = (WATCH / "dashboard.json").read_text()
    written, read = json.loads(text), Dashboard.from_json(json.loads(text))
    assert lost(written, json.loads(JSONEncoder().encode(read))) == []
    assert strange(read) == []
    wrong = Dashboard.from_json(json.loads(text.replace('"stepAfter"', '"stairs"')))
    assert strange(wrong) == ["GraphFieldConfig.line_interpolation: stairs"]
    assert lost({**written, "panel": []}, json.loads(JSONEncoder().encode(read))) == [".panel"]


def test_no_two_panels_lie_on_each_other() -> None:
    """Each panel has an id and a place of its own, and a sentence that says what it shows."""
    panels = json.loads((WATCH / "dashboard.json").read_text())["panels"]
    cells = [
        (x, y)
        for panel in panels
        for place in [panel["gridPos"]]
        for x in range(place["x"], place["x"] + place["w"])
        for y in range(place["y"], place["y"] + place["h"])
    ]
    assert len(set(cells)) == len(cells)
    assert max(x for x, _ in cells) < 24
    assert len({panel["id"] for panel in panels}) == len(panels)
    assert all(panel["description"].endswith(".") for panel in panels)


@pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}")
@pytest.mark.parametrize(
    "arguments",
    [("check", "config", "prometheus.yaml"), ("test", "rules", "rules.test.yaml")],
    ids=["configuration", "rules"],
)
def test_promtool_finds_nothing_wrong(arguments: tuple[str, ...]) -> None:
    """A: `promtool test rules` over every alert: when it fires, when it does not, and what it says."""
    done = subprocess.run(["promtool", *arguments], cwd=WATCH, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
