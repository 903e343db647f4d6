"""Sphinx configuration. The source directory is the repository root, so links work both there and on the site."""

import re
import sys
from pathlib import Path
from typing import Any

from sphinx.addnodes import pending_xref
from sphinx.application import Sphinx

sys.path.insert(0, str(Path(__file__).parents[2] / "clients" / "python"))

project = html_title = "hvcluster"
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
root_doc = "docs/index"
include_patterns = ["*.md", "docs/**", "clients/python/README.md"]
exclude_patterns = [".*", "build"]
myst_heading_anchors = 4
smartquotes = False  # would turn --option into a dash
highlight_language = "text"
html_theme = "furo"
html_extra_path = ["index.html"]  # leads from the site's root to root_doc
html_search_scorer = str(Path(__file__).with_name("search_scorer.js"))
html_show_copyright = False
html_copy_source = False
default_role = "py:obj"  # `name` in a docstring is code, and a link if the reference has that name
add_module_names = False
toc_object_entries_show_parents = "hide"
autodoc_typehints = "description"
autodoc_typehints_description_target = "documented_params"
autodoc_class_signature = "separated"
autodoc_default_options = {"exclude-members": "__init__"}
python_use_unqualified_type_names = True
napoleon_use_ivar = True


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    """Derive the sidebar from the links on the index page, so that the Markdown needs no Sphinx directives."""
    if page == root_doc:
        for section in source[0].split("\n## ")[1:]:
            links = [f"{title} <{path}>" for title, path in re.findall(r"- \[(.+?)\]\((.+?)\.md\)", section)]
            source[0] += _toctree(f":caption: {section.splitlines()[0]}", *links)
    elif page == "docs/decisions/README":
        source[0] += _toctree(":glob:", "0*")
    elif page == "docs/reference/cli":
        source[0] += _toctree(":glob:", "cli/*")


def _toctree(option: str, *entries: str) -> str:
    return "\n".join(["", "```{toctree}", ":hidden:", option, "", *entries, "```", ""])


def search_all_modules(_app: Sphinx, document: Any) -> None:
    """Let a docstring name `Lab` or `NotFoundError` without its module. Never link an argument to a method."""
    for reference in document.findall(pending_xref):
        if reference.get("refdomain") != "py":
            continue
        if reference["reftarget"][:1].isupper():
            reference["refspecific"] = True
        else:
            reference["py:class"] = reference["py:module"] = None


def hide_decisions_from_search(app: Sphinx, _document: Any) -> None:
    """Leave the design records out of the search, where their titles would outrank the guides."""
    if app.env.docname.startswith("docs/decisions/"):
        app.env.metadata[app.env.docname]["no-search"] = True


def setup(app: Sphinx) -> None:
    app.connect("source-read", add_navigation)
    app.connect("doctree-read", search_all_modules)
    app.connect("doctree-read", hide_decisions_from_search)
