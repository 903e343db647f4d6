"""The panel of a thing says what came of each button."""

from __future__ import annotations

from console.pages.panel import Answers


def test_a_slow_action_does_not_hide_the_refusal_of_a_later_one() -> None:
    """Both lines stay, in the order of the clicks, until the next click."""
    answers = Answers()
    online, move = answers.expect("Bring online"), answers.expect("To HyperV-2")
    answers.give(move, "bad", "D1 is not online")
    assert answers.html() == "<p class='wait'>Bring online ...</p><p class='bad'>D1 is not online</p>"
    answers.give(online, "good", "D1 is online")
    assert answers.html() == "<p class='good'>D1 is online</p><p class='bad'>D1 is not online</p>"
    answers.expect("To <HyperV-2>")
    assert answers.html() == "<p class='wait'>To &lt;HyperV-2&gt; ...</p>"
