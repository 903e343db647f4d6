"""The client's exceptions. All derive from `LabError`."""

from typing import Final

from .models import VerdictReport


class LabError(Exception):
    """A request to a lab failed. All other errors of the client derive from this one.

    Attributes:
        detail: What went wrong.
        remedy: What to do about it, or empty.
        status: The HTTP status, or 0 if there was no response.
        exit_code: The exit status that `hvc` uses for the same failure.
        code: The kind of error, such as "no-candidate". It is empty if the client itself found the error.
        notes: Codes that tell this case from others of its kind, such as "disk-busy".

    Example:
        >>> try:
        ...     cluster.thaw("HyperV-1")
        ... except LabError as error:
        ...     print(type(error).__name__, error.status, error.remedy)
        RefusedError 409 only a frozen process can be thawed
    """

    exit_code = 1
    code = ""
    notes: tuple[str, ...] = ()

    def __init__(self, detail: str, remedy: str = "", *, status: int = 0) -> None:
        super().__init__(f"{detail}; {remedy}" if remedy else detail)
        self.detail = detail
        self.remedy = remedy
        self.status = status


class NotFoundError(LabError):
    """There is no such lab, node, VM or file."""

    exit_code = 3


class RefusedError(LabError):
    """The cluster refused the request."""

    exit_code = 4


class LabTimeoutError(LabError, TimeoutError):
    """A request or a wait timed out. The operation may still complete."""

    exit_code = 5


class UnreachableError(LabError):
    """The API, or the lab process that it needs, did not respond."""

    exit_code = 8


class VerdictError(LabError):
    """A watch or a chaos run did not pass. The message is its report.

    Attributes:
        run_id: The argument of `Lab.run_history` and `Lab.run_scenario`.
        verdict: The checks, the faults and what the clients saw.
    """

    def __init__(self, detail: str, run_id: str, verdict: VerdictReport) -> None:
        super().__init__(detail)
        self.run_id = run_id
        self.verdict = verdict


class RunFailedError(VerdictError):
    """The run has shown a defect, such as a lost write, a missed failover or too long a gap."""


class RunInconclusiveError(VerdictError):
    """The run has too little evidence to pass or fail. The report says how to get it."""

    exit_code = 9


_BY_EXIT_CODE: Final[dict[int, type[LabError]]] = {
    kind.exit_code: kind for kind in (NotFoundError, RefusedError, LabTimeoutError, UnreachableError)
}


def from_exit_code(exit_code: int, detail: str, remedy: str = "", *, status: int = 0) -> LabError:
    """Return the exception for an exit status of `hvc`."""
    error = _BY_EXIT_CODE.get(exit_code, LabError)(detail, remedy, status=status)
    error.exit_code = exit_code
    return error
