"""What a new user's first pages rest on: the committed compose projects, and the messages that the pages quote."""

import re

import pytest
import yaml

from tests.repo import tree
from tests.support.transcripts import missing_lines
from tools import generate

PROJECTS = (tree.ROOT / "compose.yaml", *tree.ROOT.glob("compose/*/compose.yaml"))
MESSAGES_OF_OTHER_PROGRAMS = {
    'service "ready" didn\'t complete successfully',
    "port is already allocated",
    "address already in use",
    "missing networks",
}


def test_compose_files_are_current() -> None:
    rendered = generate.RENDERED["compose"]()
    assert rendered.keys() >= set(PROJECTS)
    for file, text in rendered.items():
        assert file.read_text(encoding="utf-8") == text, "run `make generate`"


def test_projects_build_their_image_and_share_no_name_volume_or_port() -> None:
    names = set()
    ports: list[int] = []
    for file in PROJECTS:
        text = file.read_text(encoding="utf-8")
        project = yaml.safe_load(text)
        assert (file.parent / project["services"]["definition"]["build"]["context"]).samefile(tree.ROOT)
        assert not any(project["volumes"].values()), "only a volume without a name is private to its project"
        names.add(project["name"])
        for first, last in re.findall(r"127\.0\.0\.1:\$\{\w+:?-(\d+)-?(\d*)\}", text):
            ports += range(int(first), int(last or first) + 1)
    assert len(names) == len(PROJECTS)
    assert len(set(ports)) == len(ports)
    assert {8088, 8188, 8288} <= set(ports)


@pytest.mark.lint
def test_troubleshooting_quotes_messages_that_exist() -> None:
    page = (tree.ROOT / "docs" / "troubleshooting.md").read_text(encoding="utf-8")
    quoted = set(re.findall(r"`(.+?)`", "\n".join(re.findall(r"^### .*", page, re.MULTILINE))))
    assert quoted > MESSAGES_OF_OTHER_PROGRAMS
    files = (*tree.product_files(), tree.ROOT / "tools" / "setup.sh")
    source = "".join(file.read_text(encoding="utf-8") for file in files)
    for message in quoted - MESSAGES_OF_OTHER_PROGRAMS:
        pattern = r"\{.+\}".join(map(re.escape, message.split("...")))
        assert re.search(pattern, source), f"no message says {message!r}"


@pytest.mark.parametrize(
    ("shown", "missing"),
    [
        (["09:00:00.000 D1 left HyperV-1 after 80 ms", "D1 is on ..."], []),
        (["D1 is on HyperV-3"], ["D1 is on HyperV-3"]),
        (["D1 is on"], ["D1 is on"]),
        (["D1 is on HyperV-2", "... D1 left ..."], ["... D1 left ..."]),
    ],
)
def test_shown_output_may_differ_only_in_times_and_omissions(shown: list[str], missing: list[str]) -> None:
    assert missing_lines(shown, "12:34:56.789  D1 left HyperV-1 after 1.5 s\nwaiting\nD1 is on HyperV-2\n") == missing
