"""The documentation site and its generated pages."""

import json
from pathlib import Path

import pytest

from tools.docs import build


@pytest.mark.parametrize("page", build.GENERATED, ids=lambda page: page.name)
def test_generated_page_is_current(page: Path) -> None:
    assert page.read_text(encoding="utf-8") == build.generate(page), "run `make generate`"


def test_no_page_is_left_of_a_removed_command() -> None:
    assert set((build.ROOT / "docs" / "reference" / "cli").iterdir()) == set(build.COMMAND_PAGES)


def searchable_pages(site: Path) -> set[str]:
    script = (site / "searchindex.js").read_text(encoding="utf-8")
    index = json.loads(script.removeprefix("Search.setIndex(").removesuffix(")"))
    numbers: set[int] = set()
    for found in (*index["terms"].values(), *index["titleterms"].values()):
        numbers.update(found if isinstance(found, list) else [found])
    return {index["docnames"][number] for number in numbers}


@pytest.mark.filterwarnings("ignore::PendingDeprecationWarning")  # myst-parser uses older Sphinx APIs
@pytest.mark.system
def test_site_builds_without_broken_links(tmp_path: Path) -> None:
    assert build.build(tmp_path) == 0
    assert "url=docs/index.html" in (tmp_path / "index.html").read_text(encoding="utf-8")
    searchable = searchable_pages(tmp_path)
    assert searchable >= {"docs/index", "docs/tutorial", "docs/reference/cli/kill"}
    assert [page for page in searchable if page.startswith("docs/decisions/")] == []
    actions = (tmp_path / "docs" / "reference" / "python" / "chaos-toolkit.html").read_text(encoding="utf-8")
    assert 'href="client.html#hvcluster_client.Lab.kill"' in actions
