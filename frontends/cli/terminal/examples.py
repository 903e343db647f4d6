"""The example labs, scenarios and failure rates that ship with hvcluster."""

from pathlib import Path
from typing import Any, Final

import click

from hvcluster.bootstrap import APP_ROOT

EXAMPLES: Final = APP_ROOT / "examples"


class FileOrExample(click.Path):
    """A path, or the bare name of an example in one of `folders`. An existing file takes precedence."""

    def __init__(self, *folders: str) -> None:
        super().__init__(path_type=Path)
        self._folders = folders

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if Path(value).name == str(value) and not Path(value).is_file():
            for folder in self._folders:
                if (example := EXAMPLES / folder / f"{value}.toml").is_file():
                    return example
        return super().convert(value, param, ctx)
