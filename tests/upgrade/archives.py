"""The archives in `frozen/`, which `freeze.sh` has made with earlier builds."""

import tarfile
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from orchestrator.driver import stored
from orchestrator.driver.state import LabDir

FOLDER: Final = Path(__file__).with_name("frozen")
FORMATS: Final = sorted(int(file.name.split(".")[0].removeprefix("format-")) for file in FOLDER.glob("*.tar.xz"))


@dataclass(frozen=True)
class Frozen:
    """An unpacked archive. Its labs are in the place where `tests.support.hvc.Hvc` keeps those of `folder`."""

    folder: Path
    format: int

    @staticmethod
    def unpack(version: int, folder: Path) -> Frozen:
        with tarfile.open(FOLDER / f"format-{version}.tar.xz") as archive:
            archive.extractall(folder)
        (folder / "state").mkdir()
        (folder / "labs").rename(folder / "state" / "hvcluster")
        return Frozen(folder, version)

    def lab(self, name: str) -> LabDir:
        return LabDir(self.folder / "state" / "hvcluster" / name)

    def definition(self, name: str) -> ClusterDefinition:
        found = stored.cluster(self.lab(name))
        assert found is not None
        return found


def checksums(folder: Path) -> dict[Path, int]:
    """Return the checksum of every file in a folder."""
    return {path: zlib.crc32(path.read_bytes()) for path in folder.rglob("*") if path.is_file()}
