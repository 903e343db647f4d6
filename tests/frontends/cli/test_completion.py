"""Shell completion offers the names in this machine's labs."""

from pathlib import Path

import pytest
from click.shell_completion import BashComplete

from frontends.cli import cli
from model.formats import canonical_json
from model.lab.lab_file import parse
from model.lab.template import render
from orchestrator.driver import state
from orchestrator.driver.state_home import state_home


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("kill h", ["HyperV-1", "HyperV-2", "HyperV-3"]),
        ("kill s", ["san", "switch"]),
        ("move ", ["D1"]),
        ("move D1 --to ", ["HyperV-1", "HyperV-2", "HyperV-3"]),
        ("why d", ["D1"]),
        ("drain HyperV-1 ", []),
        ("kill HyperV-1 sw", ["switch"]),
        ("get vm ", ["D1"]),
        ("cut HyperV-1 p", ["peers"]),
        ("status --lab g", ["good"]),
        ("help dr", ["drain"]),
    ],
)
def test_completion_offers_names_from_labs(
    line: str, expected: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each argument completes to the right kind of name, and an unreadable lab is skipped."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    good, broken = (state.LabDir(state_home() / name) for name in ("good", "broken"))
    good.make()
    good.definition.write_bytes(canonical_json.dump(parse(render("good", "lab.toml")).definition("id")))
    broken.make()
    broken.definition.write_text("{")
    *arguments, incomplete = line.split(" ")
    found = BashComplete(cli, {}, "hvc", "_HVC_COMPLETE").get_completions(arguments, incomplete)
    assert [item.value for item in found] == expected
