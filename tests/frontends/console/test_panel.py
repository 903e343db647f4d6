"""The side panel reports the result of each button click."""

import asyncio

import pytest

from frontends.console.pages.results import ActionResults
from orchestrator.operate.done import OperationResult


def test_slow_action_does_not_hide_the_refusal_of_a_later_one() -> None:
    """Both lines stay, in click order, until the next click."""
    results = ActionResults()
    online, move = results.begin("Bring online"), results.begin("To HyperV-2")
    results.finish(move, "bad", "D1 is not online")
    assert results.html() == "<p class='wait'>Bring online ...</p><p class='bad'>D1 is not online</p>"
    results.finish(online, "good", "D1 is online")
    assert results.html() == "<p class='good'>D1 is online</p><p class='bad'>D1 is not online</p>"
    results.begin("To <HyperV-2>")
    assert results.html() == "<p class='wait'>To &lt;HyperV-2&gt; ...</p>"


@pytest.mark.parametrize("error", [OSError("Too many open files"), asyncio.CancelledError()], ids=repr)
async def test_an_action_that_raises_does_not_leave_its_line_waiting(error: BaseException) -> None:
    """The line shows the error, and the exception still reaches the caller."""
    results = ActionResults()
    shown: list[str] = []

    async def action() -> OperationResult:
        raise error

    with pytest.raises(type(error)):
        await results.report("Kill", action, shown.append)
    assert shown[0] == "<p class='wait'>Kill ...</p>"
    assert shown[-1].startswith(f"<p class='bad'>Kill: ended unexpectedly ({type(error).__name__}")


def test_many_results_show_the_errors_and_count_the_rest() -> None:
    """An action on a hundred selected rows must not hide its one error."""
    results = ActionResults()
    lines = [results.begin(f"Move D{number}") for number in range(100)]
    for line in lines:
        results.finish(line, "bad" if line == 70 else "good", f"D{line}")
    assert results.html().startswith("<p class='bad'>D70</p>")
    assert results.html().endswith("<p class='good'>96 more done.</p>")
