"""Translates between the paths of a node's drive C: and the folder that holds it."""

import ntpath
from dataclasses import dataclass
from pathlib import Path

from .syntax import not_emulated


@dataclass(frozen=True, slots=True)
class Drive:
    """The drive C: at `root`."""

    root: Path

    def to_windows(self, text: str) -> str:
        """Return a local path below `root` as a Windows path, and any other text unchanged."""
        if not f"{text}/".startswith(f"{self.root}/"):
            return text
        return "C:\\" + text.removeprefix(str(self.root)).lstrip("/").replace("/", "\\")

    def absolute(self, path: str, directory: str) -> str:
        """Return the full Windows path of `path`, which may be relative to `directory`. Raises Refused."""
        full = ntpath.normpath(ntpath.join(directory, self.to_windows(path.replace('"', ""))))
        if full[:3].upper() != "C:\\" or any(character in full[3:] for character in "*?:<>|"):
            raise not_emulated(f"A path with wildcards or outside C:, such as {path},")
        return "C" + full[1:]

    def to_local(self, path: str, directory: str) -> Path:
        """Return the file that a Windows path names. Names that exist match in any case. Raises Refused."""
        found = self.root
        for name in filter(None, self.absolute(path, directory)[3:].split("\\")):
            others = found.iterdir() if found.is_dir() and not (found / name).exists() else ()
            found = next((entry for entry in others if entry.name.lower() == name.lower()), found / name)
        return found
