"""Jinja2 templates for the HTML reports. A page loads no external resources, so it can be mailed as one file.

Every report extends `templates/layout.html`, which includes the one style sheet. Import this module only when a report
is requested: Jinja2 takes about 50 ms to load.
"""

from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined


def report_templates(module_file: str) -> Environment:
    """Return an environment for the `templates` folder next to a module, given the module's `__file__`.

    Every value is escaped, and a misspelt name in a template raises `jinja2.UndefinedError`.
    """
    folders = [Path(module_file).with_name("templates"), Path(__file__).with_name("templates")]
    environment = Environment(
        loader=FileSystemLoader(folders),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        auto_reload=False,
    )
    environment.filters["thousands"] = "{:,}".format
    return environment
