"""Request signatures of blob storage accounts."""

from datetime import UTC, datetime, timedelta

from hypothesis import given
from hypothesis import strategies as st

from model.lab.blob_account import BlobAccount
from runtime.witness.shared_key import CLOCK_SKEW_S, admits, signed

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
URL = "http://127.0.0.1:10000/me/msft-cloud-witness/c1"
ME = BlobAccount("me", b"key", "http://127.0.0.1:10000/me")


def test_only_a_recent_request_signed_by_the_account_is_admitted() -> None:
    headers = {"If-None-Match": "*", "x-ms-blob-type": "BlockBlob", "Content-Length": "3"}
    sent = signed(ME, "PUT", URL, headers, NOW)
    late = NOW + timedelta(seconds=CLOCK_SKEW_S + 1)
    assert admits(ME, "PUT", URL, sent, NOW)
    assert not admits(ME, "PUT", URL, sent, late)
    assert not admits(ME, "GET", URL, sent, NOW)
    assert not admits(ME, "PUT", URL + "2", sent, NOW)
    assert not admits(ME, "PUT", URL, sent | {"If-None-Match": "x"}, NOW)
    assert not admits(BlobAccount("me", b"other", ME.endpoint), "PUT", URL, sent, NOW)
    assert not admits(BlobAccount("you", b"key", ME.endpoint), "PUT", URL, sent, NOW)


@given(st.dictionaries(st.sampled_from(("Authorization", "x-ms-date", "If-Match", "Content-Length")), st.text()))
def test_arbitrary_unsigned_headers_are_refused_without_raising(headers: dict[str, str]) -> None:
    assert not admits(ME, "PUT", URL, headers, NOW)
