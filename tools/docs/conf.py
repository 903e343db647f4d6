"""Sphinx configuration. The source directory is the repository root, so links work both there and on the site."""

from __future__ import annotations

import re

from sphinx.application import Sphinx

project = html_title = "hvcluster"
extensions = ["myst_parser"]
root_doc = "docs/index"
include_patterns = ["*.md", "docs/**", "clients/python/README.md"]
exclude_patterns = [".*", "build"]
myst_heading_anchors = 4
smartquotes = False  # would turn --option into a dash
highlight_language = "text"
html_theme = "furo"
html_show_copyright = False
html_copy_source = False


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    """Derive the sidebar from the links on the index page, so that the Markdown needs no Sphinx directives."""
    if page == root_doc:
        for section in source[0].split("\n## ")[1:]:
            links = [f"{title} <{path}>" for title, path in re.findall(r"\[(.+?)\]\((.+?)\.md\)", section)]
            source[0] += _toctree(f":caption: {section.splitlines()[0]}", *links)
    elif page == "docs/decisions/README":
        source[0] += _toctree(":glob:", "0*")


def _toctree(option: str, *entries: str) -> str:
    return "\n".join(["", "```{toctree}", ":hidden:", option, "", *entries, "```", ""])


def setup(app: Sphinx) -> None:
    app.connect("source-read", add_navigation)
