"""A test's markers decide whether it is skipped, which part it is in, and which tests share its worker."""

import pytest

from tests import parts, programs, scheduling


@pytest.fixture
def item(request: pytest.FixtureRequest) -> pytest.Item:
    """The running test. Markers that it adds to itself come too late to affect its own run."""
    assert isinstance(request.node, pytest.Item)
    return request.node


def test_missing_program_skips_the_test_with_the_remedy(item: pytest.Item, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(programs.PROGRAMS, "sh", programs.OptionalProgram("apt install dash"))
    monkeypatch.setitem(programs.PROGRAMS, "no-such-program", programs.OptionalProgram("write it"))
    item.add_marker(pytest.mark.needs("sh", "no-such-program"))
    with pytest.raises(pytest.skip.Exception, match=r"needs no-such-program \(write it\)"):
        programs.pytest_runtest_setup(item)
    assert programs.is_installed("sh")


def test_misspelled_program_fails_the_test_instead_of_skipping_it(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.needs("qemu-imgg"))
    with pytest.raises(pytest.fail.Exception, match="add qemu-imgg to PROGRAMS"):
        programs.pytest_runtest_setup(item)


@pytest.mark.parametrize(
    ("needed", "part"), [((), "lab"), (("curl",), "lab"), (("pwsh",), "powershell"), (("pwsh", "qemu-img"), "qemu")]
)
def test_part_follows_from_the_needed_programs(item: pytest.Item, needed: tuple[str, ...], part: str) -> None:
    item.add_marker(pytest.mark.needs(*needed))
    assert parts.part_of(item) == part


@pytest.mark.parametrize("program", ["docker", "chromium"])
def test_docker_and_chromium_never_run_at_the_same_time(item: pytest.Item, program: str) -> None:
    assert scheduling.unit_of(item) == "tests/repo/test_markers.py"
    item.add_marker(pytest.mark.needs(program))
    assert scheduling.unit_of(item) == scheduling.SERIAL
