"""Validates the dashboard with Grafana's models, and the alert rules with promtool."""

import json
import subprocess
from enum import Enum, EnumType
from typing import Any, get_args, get_type_hints

import pytest
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard

from tests.frontends.console.prometheus import WATCH


def dropped_paths(written: Any, read: Any, where: str = "") -> list[str]:
    """Return the paths of the values that were lost in a round trip."""
    if isinstance(written, dict) and isinstance(read, dict):
        return [
            path for key, value in written.items() for path in dropped_paths(value, read.get(key), f"{where}.{key}")
        ]
    if isinstance(written, list) and isinstance(read, list) and len(written) == len(read):
        return [
            path
            for at, pair in enumerate(zip(written, read, strict=True))
            for path in dropped_paths(*pair, f"{where}[{at}]")
        ]
    return [] if written == read else [where]


def unknown_values(read: object) -> list[str]:
    """Return the enum values in a parsed dashboard that Grafana does not define."""
    if isinstance(read, list | dict):
        return [word for part in (read.values() if isinstance(read, dict) else read) for word in unknown_values(part)]
    if not type(read).__module__.startswith("grafana_foundation_sdk") or isinstance(read, Enum):
        return []
    found = []
    for name, hint in get_type_hints(type(read)).items():
        value = getattr(read, name)
        kinds = [kind for kind in get_args(hint) or (hint,) if isinstance(kind, EnumType)]
        if kinds and value is not None and not any(value in list(kind) for kind in kinds):
            found.append(f"{type(read).__name__}.{name}: {value}")
        found += unknown_values(value)
    return found


def test_dashboard_has_no_keys_or_values_unknown_to_grafana() -> None:
    register_default_plugins()
    text = (WATCH / "dashboard.json").read_text()
    written, read = json.loads(text), Dashboard.from_json(json.loads(text))
    assert dropped_paths(written, json.loads(JSONEncoder().encode(read))) == []
    assert unknown_values(read) == []
    wrong = Dashboard.from_json(json.loads(text.replace('"stepAfter"', '"stairs"')))
    assert unknown_values(wrong) == ["GraphFieldConfig.line_interpolation: stairs"]
    assert dropped_paths({**written, "panel": []}, json.loads(JSONEncoder().encode(read))) == [".panel"]


def test_panels_do_not_overlap_and_have_unique_ids_and_descriptions() -> None:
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


@pytest.mark.system
@pytest.mark.needs("prometheus", "promtool")
@pytest.mark.parametrize(
    "arguments",
    [("check", "config", "prometheus.yaml"), ("test", "rules", "rules.test.yaml")],
    ids=["configuration", "rules"],
)
def test_promtool_accepts_the_configuration_and_rule_tests(arguments: tuple[str, ...]) -> None:
    done = subprocess.run(["promtool", *arguments], cwd=WATCH, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
