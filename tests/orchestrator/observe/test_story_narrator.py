"""The short form of a demo omits details, but never a failure or the end of a line."""

import pytest

from orchestrator.observe.narration.story_narrator import StoryNarrator


def test_details_show_only_failed_checks(capsys: pytest.CaptureFixture[str]) -> None:
    narrator = StoryNarrator()
    with narrator.details():
        narrator.note("key")
        narrator.check(True, "fenced", "")
        narrator.check(False, "", "lost")
    narrator.note("next")
    assert capsys.readouterr().out.split() == ["FAIL", "lost", "next"]
    assert not narrator.end()


def test_long_line_is_wrapped_at_100_columns_between_words(capsys: pytest.CaptureFixture[str]) -> None:
    StoryNarrator().action("split-brain " * 30)
    output = capsys.readouterr().out
    assert max(map(len, output.splitlines())) <= 100
    assert output.count("split-brain") == 30
