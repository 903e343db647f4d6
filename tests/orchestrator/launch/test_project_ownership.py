"""How a compose project recognizes its lab file. tests/docker/test_project_folders.py runs the containers."""

from pathlib import Path

import pytest

from orchestrator.launch.project_ownership import MOUNTED_FILE, as_on_host, mount_source


@pytest.mark.parametrize("suffix", ["", "//deleted"])
def test_source_of_a_mount_is_unescaped(suffix: str) -> None:
    mounts = f"81 1 0:40 / / ro - overlay overlay rw\n98 81 8:1 /a\\040b/x.toml{suffix} /lab.toml ro - ext4 /dev/a rw\n"
    assert mount_source(mounts, MOUNTED_FILE) == "/a b/x.toml"


@pytest.mark.parametrize("home", ["/home", "/", "/@home"], ids=["root file system", "partition", "subvolume"])
@pytest.mark.parametrize("file", ["ann/a/lab.toml", "ann/b/lab.toml"])
def test_source_is_named_by_the_path_that_the_user_knows(home: str, file: str) -> None:
    known = "ann/b/lab.toml"
    found = as_on_host(Path(home, file), known_source=Path(home, known), known_path=Path("/home", known))
    assert found == Path("/home", file)
