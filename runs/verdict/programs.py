"""Checks the user's programs in roles: that they keep running, and that the verify command has used them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from model.formats.wording import listed
from model.status.health import summarize

from .check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult
from .gaps import Gap
from .records import CommandEnded, ProgramsChecked
from .timeline import RunTimeline

PROGRAMS_LAST: Final = "hosts: the programs of roles keep running"
PROGRAMS_WORK: Final = "hosts: the programs of roles do their work"
STAGE_VARIABLE: Final = "HVC_VERIFY_STAGE"
"""The verify command finds `interim` or `final` in this environment variable."""
INTERIM_REMEDY: Final = (
    "the verify command runs on each new host of a role with a program, also while another host is down; let it wait "
    f"for a slow start, and do what needs a finished run only if ${STAGE_VARIABLE} is `final`"
)


def check_programs(timeline: RunTimeline, checked: ProgramsChecked) -> CheckResult:
    """Pass if the user's programs have passed a health check some time after they started."""
    if not checked.problems and timeline.last_change_s > checked.at_s:
        return CheckResult(PROGRAMS_LAST, NOT_CHECKED, "the run ended before they were checked after its last fault")
    if not checked.problems:
        return CheckResult(PROGRAMS_LAST, PASSED, listed(checked.lasted))
    faults = timeline.root_faults()
    text = summarize(checked.problems) + (f" (after {faults[-1].began.text})" if faults else "")
    period = Gap(faults[-1].began.at_s if faults else timeline.begin_s, checked.at_s)
    remedy = "make it start on each possible owner, also after a crash"
    return CheckResult(PROGRAMS_LAST, FAILED, text, remedy, checked.group, period)


def check_work(timeline: RunTimeline, checked: ProgramsChecked) -> Iterator[CheckResult]:
    """Yield whether the verify command has used the programs, also away from their first hosts.

    A program that hangs keeps running too. A workload does not count, because it must put up with errors while the
    faults last. If the command has a problem, its own check reports that.
    """
    criteria = timeline.began.criteria
    if not checked.lasted:
        return
    if criteria is None or not criteria.verify:
        yield _unused(timeline, checked)
    elif timeline.verifications and not timeline.failed_verifications:
        yield _check_hosts(timeline)


def _unused(timeline: RunTimeline, checked: ProgramsChecked) -> CheckResult:
    outcome = NOT_CHECKED if timeline.began.criteria is None else INCONCLUSIVE  # the steps of a plain scenario decide
    text = f"no verify command has used {listed(checked.lasted)}, and a program also runs while it waits for a lock"
    remedy = "use each program in `hvc chaos --verify COMMAND`, or in `verify` of a scenario's `[verdict]`"
    return CheckResult(PROGRAMS_WORK, outcome, text, remedy)


def _check_hosts(timeline: RunTimeline) -> CheckResult:
    verified: dict[str, set[str]] = {}
    for ended in timeline.verifications:
        for client, host in ended.hosts.items():
            verified.setdefault(client, set()).add(host)
    clauses = []
    for client, hosts in verified.items():
        owners = _owners(timeline, client)
        missed = [host for host in owners if host not in hosts]
        if len(owners) > 1 and hosts.isdisjoint(owners[1:]):
            text = f"{client} was also on {listed(missed)}, but the verify command used it only on {owners[0]}"
            return CheckResult(PROGRAMS_WORK, INCONCLUSIVE, text, _how_to_verify_elsewhere(timeline))
        clauses.append(f"{client} on {listed(sorted(hosts))}" + (f" (not on {listed(missed)})" if missed else ""))
    if not clauses:
        return CheckResult(PROGRAMS_WORK, NOT_CHECKED, "none was running when the verify command ran")
    return CheckResult(PROGRAMS_WORK, PASSED, f"the verify command succeeded with {'; '.join(clauses)}")


def _how_to_verify_elsewhere(timeline: RunTimeline) -> str:
    if timeline.steps is not None:
        return "expect the role to be `online` in the last step before the repair"
    if timeline.began.criteria is not None and timeline.began.criteria.watch:
        return "end the watch while the role is on another host, or run without --watch"
    return "run with the default faults, which include the loss of its host"


def _owners(timeline: RunTimeline, client: str) -> list[str]:
    """Return the hosts that a role has been on, beginning with its first."""
    cluster = timeline.cluster_of(client)
    if cluster is None:
        return []
    conditions = cluster.conditions_during(client, Gap(timeline.begin_s, timeline.end_s))
    return list(dict.fromkeys(condition.host for condition in conditions if condition.host))


def downtime_remark(timeline: RunTimeline) -> str:
    """Return the end of a headline, which says what a limit on downtime leaves out, or ""."""
    criteria = timeline.began.criteria
    checked = timeline.program_check
    if criteria is None or criteria.max_downtime_s is None or checked is None or not checked.lasted:
        return ""
    return f"; the downtime leaves out the time from the start of {listed(checked.lasted)} to its first reply"


def describe_placement(hosts: Mapping[str, str]) -> str:
    """Return a phrase such as "Shop on HV-2"."""
    return listed([f"{client} on {host}" for client, host in hosts.items()])


def describe_collision(client: str, earlier_hosts: Sequence[str]) -> str:
    """Return a clause about a role whose instances on several hosts share one machine."""
    return f"{client} may have needed a port or lock that it had on {listed(sorted(earlier_hosts))}, on this machine"


def describe_circumstances(timeline: RunTimeline, ended: CommandEnded) -> str:
    """Return the start of a sentence that says when a verify command ran, and where the programs were, or ""."""
    if not ended.hosts:
        return ""
    text = f"with {describe_placement(ended.hosts)}"
    faults = [fault for fault in timeline.root_faults() if fault.began.at_s <= ended.at_s]
    if ended.is_interim and faults:
        word = "during" if faults[-1].repaired_s > ended.at_s else "after"
        text += f" {word} {faults[-1].began.text}"
    return f"{text}, "
