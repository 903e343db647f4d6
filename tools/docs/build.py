"""The generated reference pages, and the documentation site that `make docs` builds."""

import sys
from collections.abc import Callable
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from model.lab.schema import SCHEMA_FILE, render_json_schema
from tools.docs import (
    access_reference,
    cli_reference,
    cmdlet_reference,
    codes_reference,
    differences_reference,
    lab_file_reference,
    step_reference,
    vm_settings_reference,
)

ROOT: Final = Path(__file__).resolve().parents[2]
COMMAND_PAGES: Final = {
    ROOT / "docs" / "reference" / "cli" / f"{command.name}.md": partial(cli_reference.render_command, command)
    for command in chain(*cli_reference.sections().values())
}
GENERATED: Final[dict[Path, Callable[[], str]]] = {
    ROOT / "docs" / "reference" / "cli.md": cli_reference.render_index,
    **COMMAND_PAGES,
    ROOT / "docs" / "reference" / "cmdlets.md": cmdlet_reference.render,
    ROOT / "docs" / "reference" / "codes.md": codes_reference.render,
    ROOT / "docs" / "reference" / "differences.md": differences_reference.render,
    ROOT / "docs" / "reference" / "lab-file.md": lab_file_reference.render,
    ROOT / "docs" / "reference" / "scenario-operations.md": step_reference.render,
    ROOT / "docs" / "reference" / "scenario-faults.md": step_reference.render_faults,
    ROOT / "docs" / "reference" / "vm-settings.md": vm_settings_reference.render,
    ROOT / "docs" / "reference" / SCHEMA_FILE: render_json_schema,
    access_reference.FILE: access_reference.render,
}


def generate(page: Path) -> str:
    """Return the current text of a page in GENERATED."""
    if page.suffix == ".json" or page == access_reference.FILE:
        return GENERATED[page]()
    return f"<!-- Generated from the code by `make generate`. Do not edit. -->\n\n{GENERATED[page]().rstrip()}\n"


def build(output: Path) -> int:
    """Build the site in `output` and return Sphinx's exit status. Any warning, such as a broken link, is a failure."""
    from sphinx.cmd.build import build_main

    options = ["--quiet", "--fresh-env", "--fail-on-warning", "--conf-dir", str(Path(__file__).parent)]
    return build_main([*options, str(ROOT), str(output)])


def main() -> int:
    output = ROOT / "build" / "site"
    status = build(output)
    if status == 0:
        print(f"Open {(output / 'index.html').as_uri()}")
    return status


if __name__ == "__main__":
    sys.exit(main())
