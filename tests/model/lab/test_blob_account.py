"""Connection strings of blob storage accounts."""

import base64
from pathlib import Path

import pytest

from model.lab.blob_account import BadAccount, load, parse


def test_connection_string_is_parsed_and_its_key_hidden() -> None:
    """Without BlobEndpoint, the endpoint is built from the account name and the suffix."""
    key = base64.b64encode(b"secret").decode()
    account = parse(f"DefaultEndpointsProtocol=https;AccountName=me;AccountKey={key};EndpointSuffix=core.windows.net\n")
    assert (account.name, account.key, account.endpoint) == ("me", b"secret", "https://me.blob.core.windows.net")
    assert "secret" not in repr(account)
    assert key not in repr(account)
    assert parse(f"AccountName=me;AccountKey={key};BlobEndpoint=http://h:1/me/;").endpoint == "http://h:1/me"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no AccountName"),
        ("AccountName=me", "has no AccountKey"),
        ("AccountName=me;AccountKey=%%%", "not base64"),
        ("AccountName=me;AccountKey=a2V5;BlobEndpoint=ftp://h/me", "not an http or https address"),
    ],
)
def test_invalid_connection_string_error_names_the_problem(text: str, message: str) -> None:
    with pytest.raises(BadAccount, match=message):
        parse(text)


def test_missing_or_binary_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(BadAccount, match="cannot be read"):
        load(tmp_path / "nowhere")
    (tmp_path / "binary").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(BadAccount, match="it is not text"):
        load(tmp_path / "binary")
