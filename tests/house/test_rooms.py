"""The house in rooms: small ones, with one direction between them."""

from __future__ import annotations

from tools import rooms


def test_the_house_keeps_its_rules() -> None:
    """House style: few modules, no crowded folder, and one direction between rooms and modules, types included."""
    assert list(rooms.problems()) == []


def test_a_circle_is_found_however_long_it_is() -> None:
    """The check can fail: who only leads into a circle is no part of it."""
    graph = {"a": {"b"}, "b": {"c"}, "c": {"a"}, "door": {"a"}}
    assert rooms.circles(graph) == [("a", "b"), ("a", "c"), ("b", "c")]


def test_every_room_says_what_lives_there() -> None:
    """House style: a room without a purpose becomes a heap."""
    silent = [room for room in rooms.arrows() if len(rooms.purpose(room)) < 20]
    assert not silent, f"say what lives there, and what must not, in __init__.py of {silent}"


def test_the_document_shows_the_rooms_of_today() -> None:
    """ARCHITECTURE.md is written from the imports: `make rooms`."""
    text = rooms.DOCUMENT.read_text(encoding="utf-8")
    assert rooms.written(text) == text, "run make rooms"
