"""`hvc explain` without the libraries of its extra."""

import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from analysis.explain.logs.event_xml import EVTX_MAGIC
from analysis.explain.logs.phrases import PhraseIndex, block_search
from frontends import cli
from model.errors import Exit

ALPHABET = "a.é"


@given(st.lists(st.text(ALPHABET, min_size=1, max_size=4), min_size=1), st.text(ALPHABET, min_size=10))
def test_fallback_finds_the_same_phrases_as_the_library(phrases: list[str], text: str) -> None:
    pytest.importorskip("ahocorasick_rs")

    def search() -> object:
        index = PhraseIndex((phrase, number) for number, phrase in enumerate(phrases))
        find = block_search([phrase.encode() for phrase in phrases])
        return index.find(text), find(text.encode())

    expected = search()
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "ahocorasick_rs", None)
        assert search() == expected


@pytest.mark.parametrize("library", ["missing", "broken"])
def test_evtx_file_is_refused_with_the_install_command(
    library: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "evtx", None)
    if library == "broken":
        monkeypatch.delitem(sys.modules, "evtx")
        (tmp_path / "evtx.py").write_text("raise ImportError('a shared library is missing')")
        monkeypatch.syspath_prepend(tmp_path)
    file = tmp_path / "System.evtx"
    file.write_bytes(EVTX_MAGIC)
    assert cli.run(["explain", str(file)]) == Exit.REFUSED
    assert ".[explain]" in capsys.readouterr().err
