"""pytest fixtures: `cluster` gives each test a new lab, and `shared_cluster` reuses one lab across tests.

Installing the client registers them. The `cluster` marker takes the arguments of `Lab.up`, such as
``@pytest.mark.cluster(nodes=5, witness=None)`` or ``@pytest.mark.cluster("lab.toml")``. The report of a failed test
includes the lab's timeline.

With ``--hvc-attach=ADDRESS``, both fixtures provide the running lab of that console, which may be in containers. They
call `Lab.reset` before and after each test, and never stop or replace the lab, so changed settings remain. A test whose
marker describes a lab of its own is skipped.
"""

import contextlib
import os
from collections.abc import Generator, Iterator
from typing import Any, Final

import pytest

from .errors import LabError
from .lab import DEFAULT_ADDRESS, Lab
from .process import LabProcess, ProcessPool

RESET_TIMEOUT_S: Final = 20.0
"""A shared lab that takes longer than this to become healthy after a reset is replaced."""
ATTACHED_RESET_TIMEOUT_S: Final = 55.0
"""An attached lab cannot be replaced, so it gets as long as the two waits of one request can take."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the option."""
    text = f"test the running lab whose console has this address or login link, such as {DEFAULT_ADDRESS}"
    parser.getgroup("hvcluster").addoption("--hvc-attach", metavar="ADDRESS", help=text)


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, and refuse parallel tests of one lab."""
    text = "cluster(file, **options): the arguments of `Lab.up` for the fixtures `cluster` and `shared_cluster`"
    config.addinivalue_line("markers", text)
    if _is_attaching(config) and len(config.getoption("tx", None) or ()) > 1:  # the workers of pytest-xdist
        raise pytest.UsageError("with --hvc-attach, parallel tests would break each other's lab; add -n 0")


def _is_attaching(config: pytest.Config) -> bool:
    return config.getoption("hvc_attach") is not None


@pytest.fixture
def _attached_lab(request: pytest.FixtureRequest) -> Iterator[Lab]:
    args, kwargs = _marker_arguments(request)
    if args or kwargs.keys() - {"timeout", "trust"}:
        pytest.skip("its `cluster` marker describes a lab of its own, and --hvc-attach starts none")
    with Lab.attach(request.config.getoption("hvc_attach")) as lab:
        lab.reset(timeout=ATTACHED_RESET_TIMEOUT_S)
        with Lab(lab.server) as provided:  # the test may close its connection
            yield provided
        lab.reset(timeout=ATTACHED_RESET_TIMEOUT_S)


@pytest.fixture
def cluster(request: pytest.FixtureRequest, _process_pool: ProcessPool) -> Iterator[Lab]:
    """Provide a new lab for this test, and stop it afterwards.

    The lab's processes, disks and credentials are new. The program that starts them is loaded once for the pytest run,
    and again if the environment, the working directory, `timeout` or `trust` differs from that of the previous test.

    Yields:
        A healthy `Lab`. Without a marker, it has three nodes, a disk witness and the VM D1.

    Raises:
        LabError: The lab did not start; see `Lab.up`. pytest reports an error in the test's setup.
        TypeError: The marker has an argument that `Lab.up` does not take.

    Example::

        @pytest.mark.cluster(nodes=2, vms=["web"])
        def test_vm_survives_host_failure(cluster):
            host = cluster.vm("web").owner
            cluster.kill(host)
            assert cluster.wait_until_online("web").owner != host
    """
    if _is_attaching(request.config):
        yield request.getfixturevalue("_attached_lab")
        return
    args, kwargs = _marker_arguments(request)
    with _pooled_lab(_process_pool, *args, **kwargs) as lab:
        yield lab


@pytest.fixture(scope="session")
def _process_pool() -> Iterator[ProcessPool]:
    with contextlib.closing(ProcessPool()) as pool:
        yield pool


def _pooled_lab(
    pool: ProcessPool,
    /,
    file: str | os.PathLike[str] | None = None,
    *,
    timeout: float | None = None,
    trust: bool = False,
    **options: Any,
) -> Lab:
    """Start a lab as `Lab.up` does, in a process of the pool."""
    process = LabProcess(file, timeout, options, trust=trust, pool=pool)
    return Lab(process.server, process)


@pytest.fixture
def shared_cluster(request: pytest.FixtureRequest, _shared_labs: dict[str, _SharedLab]) -> Lab:
    """Provide a lab that is reset before each test, which is faster than a new one.

    The lab is replaced if it does not become healthy within 20 seconds, or if a test changed its properties, votes,
    witness, groups, policies, rules, sets, disks or checkpoints. VMs keep their owners and their data, and changes
    to their hardware and to virtual switches also remain. Tests with different marker arguments get different labs, and
    so do different pytest-xdist workers.

    Returns:
        A healthy `Lab`. Do not close it.

    Raises:
        LabError: The lab did not start; see `Lab.up`. pytest reports an error in the test's setup.
        TypeError: The marker has an argument that `Lab.up` does not take.

    Example::

        @pytest.mark.parametrize("node", ["HyperV-2", "HyperV-3"])
        def test_quorum_survives_one_failure(shared_cluster, node):
            shared_cluster.kill(node)
            shared_cluster.wait_until(lambda status: status.quorum.held, "quorum")
    """
    if _is_attaching(request.config):
        attached: Lab = request.getfixturevalue("_attached_lab")
        return attached
    args, kwargs = _marker_arguments(request)
    key = repr((args, kwargs))
    if key in _shared_labs and not _shared_labs[key].reset():
        _shared_labs.pop(key).lab.close()
    if key not in _shared_labs:
        _shared_labs[key] = _SharedLab(Lab.up(*args, **kwargs))
    return _shared_labs[key].lab


class _SharedLab:
    """A lab and its initial settings."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._settings = _settings(lab)

    def reset(self) -> bool:
        """Reset the lab. Return True if it is healthy and has its initial settings."""
        try:
            self.lab.reset(timeout=RESET_TIMEOUT_S)
            return _settings(self.lab) == self._settings
        except LabError:
            return False


def _settings(lab: Lab) -> tuple[object, ...]:
    """Return the settings that a test may have changed, excluding any state that a failover changes."""
    status = lab.status()
    return (
        status.cluster_id,
        status.properties,
        sorted((node.name, node.weight, node.evicted) for node in status.nodes),
        sorted((group.name, group.lun, [resource.name for resource in group.resources]) for group in status.groups),
        status.quorum and (status.quorum.mode, status.quorum.forced, status.quorum.witness_lun),
        sorted((disk.lun, disk.blocks, disk.use) for disk in status.luns or ()),
        sorted((disk.path, disk.vm, disk.size) for disk in status.vhds),
        [(group.policy, group.preferred, group.possible) for group in status.groups],
        *(lab.objects(noun) for noun in ("affinityrule", "groupset", "checkpoint")),
    )


@pytest.fixture(scope="session")
def _shared_labs() -> Iterator[dict[str, _SharedLab]]:
    labs: dict[str, _SharedLab] = {}
    yield labs
    for shared in labs.values():
        shared.lab.close()


def _marker_arguments(request: pytest.FixtureRequest) -> tuple[tuple[Any, ...], dict[str, Any]]:
    marker = request.node.get_closest_marker("cluster")
    return (marker.args, marker.kwargs) if marker is not None else ((), {})


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the timeline of each lab to the report of a failed test."""
    report = yield
    if report.failed and call.when == "call" and isinstance(item, pytest.Function):
        for lab in dict.fromkeys(value for value in item.funcargs.values() if isinstance(value, Lab)):
            try:
                timeline = lab.timeline(int(call.start * 1e6))
            except LabError as error:
                timeline = str(error)
            report.sections.append(("hvcluster timeline", timeline))
    return report
