"""The generated lab file reference."""

from model.formats.toml_reader import Schema
from model.lab.schema import LAB_KEYS
from tools.docs.lab_file_reference import render


def test_every_key_is_described_and_listed() -> None:
    page = render()

    def check(schema: Schema) -> None:
        for name, key in schema.items():
            assert key.description, name
            assert (f"| `{name}` |" if key.keys is None else f"{name}]") in page
            assert key.limits or key.type not in (int, float), name
            check(key.keys or {})

    check(LAB_KEYS)


def test_defaults_are_shown_per_profile() -> None:
    assert "| `same_subnet_threshold` | an integer from 3 to 120 | `5`; `10` from ws2012r2 |" in render()
