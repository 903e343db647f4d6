"""The WQL parser."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from frontends.api.windows import wql
from model.errors import Failure

ROW = {"name": "SQL [1]", "state": 2, "core": False, "owner": None, "path": "C:\\It's"}


def matches(condition: str) -> bool:
    """Return whether ROW satisfies a WHERE clause."""
    query = wql.parse(f"SELECT * FROM Thing WHERE {condition}")
    assert isinstance(query, wql.Select)
    return query.condition({name: ROW.get(name) for name in query.named})


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("Name = 'sql [1]'", True),
        ("State = '2' and Core = 'False'", True),
        ("State >= 3 OR State <> 2", False),
        ("State = 2 OR State = 1 AND Core = TRUE", True),
        ("(State = 2 OR State = 1) AND Core = TRUE", False),
        ("NOT Core = TRUE", True),
        ("Name LIKE 's_l [[][0-9]]'", True),
        ("Name LIKE '[^s]%'", False),
        ("Name LIKE 'S*'", False),
        ("Owner IS NULL AND Name IS NOT NULL AND Owner = NULL", True),
        ("Owner != 'HV1'", False),
        (r"Path = 'c:\\it\'s'", True),
    ],
)
def test_condition(condition: str, expected: bool) -> None:
    """Strings ignore case, AND binds more tightly than OR, and null matches no comparison."""
    assert matches(condition) is expected


@pytest.mark.parametrize(
    "condition", ["", "State", "State = two", "State = 'two'", "(State = 2", "(" * 200, "Name = 'x"]
)
def test_invalid_condition_is_refused(condition: str) -> None:
    """The failure says that the query is invalid."""
    with pytest.raises(Failure, match="invalid query"):
        matches(condition)


@given(
    st.lists(
        st.sampled_from(
            [
                "name",
                "state",
                "core",
                "owner",
                "(",
                ")",
                "not",
                "and",
                "or",
                "is",
                "null",
                "like",
                "=",
                "<",
                "'['",
                "'%'",
                "2",
                "-",
                "true",
                "'",
                ",",
            ]
        )
    )
)
def test_any_sequence_of_tokens_gives_a_result_or_a_failure(tokens: list[str]) -> None:
    """No other exception escapes."""
    with contextlib.suppress(Failure):
        matches(" ".join(tokens))
