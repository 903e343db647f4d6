"""A short sample of `make bench NAME=operators`, and the ledger that checks its results."""

import json
import subprocess
import sys

import pytest

from model import operations as op
from model.errors import Exit, Failure
from tools.bench.harness import ROOT
from tools.bench.operators.ledger import Add, Ledger, ReportedResult, Set


@pytest.mark.system
def test_parallel_operations_take_effect_exactly_once_while_nodes_are_killed() -> None:
    command = [sys.executable, "-m", "tools.bench", "operators", "--minutes=0.33", "--seed=1", "--json"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert (report["problems"], done.returncode) == ([], 0), done.stderr
    figures = report["figures"]
    assert set(figures["kills"]) == {"leader", "follower"}
    assert figures["all"]["succeeded"] > figures["all"]["refused"] > 0
    assert figures["writes"]["acknowledged"] > 0


@pytest.mark.parametrize(
    ("result", "allowed"),
    [
        (ReportedResult.SUCCEEDED, [1]),
        (ReportedResult.REFUSED, [0]),
        (ReportedResult.FAILED, [0, 1]),
        (ReportedResult.UNKNOWN, [0, 1]),
    ],
)
def test_lost_and_double_effects_are_detected(result: ReportedResult, allowed: list[int]) -> None:
    def allows(count: int) -> bool:
        ledger = Ledger(0)
        ledger.record(Add(1), result)
        return ledger.observe(count)

    assert [count for count in range(3) if allows(count)] == allowed


def test_unknown_operation_may_take_effect_later_but_only_once() -> None:
    ledger = Ledger("a")
    ledger.record(Set("b"), ReportedResult.UNKNOWN)
    ledger.record(Set("c"), ReportedResult.SUCCEEDED)
    assert [ledger.observe(value) for value in "cb"] == [True, True]
    ledger.record(Set("c"), ReportedResult.SUCCEEDED)
    assert [ledger.observe(value) for value in "cb"] == [True, False]


def test_failed_operation_cannot_take_effect_later_and_is_reported_once() -> None:
    ledger = Ledger(0)
    ledger.record(Add(1), ReportedResult.FAILED)
    assert [ledger.observe(count) for count in (0, 1, 1)] == [True, False, True]


@pytest.mark.parametrize(
    ("status", "code", "result"),
    [
        (Exit.TIMEOUT, "", ReportedResult.UNKNOWN),
        (Exit.REFUSED, "stayed", ReportedResult.FAILED),
        (Exit.REFUSED, "no-candidate", ReportedResult.REFUSED),
        (Exit.UNREACHABLE, "unanswered", ReportedResult.REFUSED),
    ],
)
def test_error_is_a_refusal_unless_it_says_otherwise(status: Exit, code: str, result: ReportedResult) -> None:
    assert ReportedResult.of(op.Move("D1"), Failure(status, "text", code=code)) is result
