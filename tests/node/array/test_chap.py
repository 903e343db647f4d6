"""One-way and mutual CHAP between a node and a real array process."""

import asyncio
from pathlib import Path

import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import GOOD, Transport, Write
from runtime.iscsi import chap_secrets
from runtime.iscsi.chap_secrets import BadChapFile
from tests.san.san_process import DEADLINE_S, Host, array

ARRAY = "# who may log in\nhv1 first-secret-of-hv1\nhv2 secret-of-the-other\n\n=array who-the-array-is\n"


@pytest.mark.system
async def test_path_logs_in_only_with_correct_chap_secrets(tmp_path: Path) -> None:
    """A wrong secret on either side is refused and never logged."""
    file = tmp_path / "array-secrets"
    file.write_text(ARRAY)
    own = tmp_path / "node-secrets"
    async with array(tmp_path, f"--chap={file}", iscsi=True) as san:
        for text, good in (
            ("hv1 first-secret-of-hv1", True),
            ("hv2 secret-of-the-other\n=array who-the-array-is", True),
            ("hv1 secret-of-the-other", False),
            ("hv1 first-secret-of-hv1\n=array wrong-array-key", False),
        ):
            own.write_text(text)
            node = Host("a", san.iscsi_port, transport=Transport.ISCSI, credentials=chap_secrets.credentials(own))
            if good:
                running = asyncio.create_task(node.initiator.run(), name="node")
                try:
                    await node.ready()
                    assert await node.execute(Write(0, bytes(BLOCK_BYTES))) == GOOD
                finally:
                    running.cancel()
                    await asyncio.wait((running,))
            else:
                (path,) = node.initiator._paths.values()
                async with asyncio.timeout(DEADLINE_S):
                    assert not await path.session(DEADLINE_S), "the login should fail"
    assert "secret" not in san.log.read_text().replace("wrong CHAP name or secret", "")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (None, "No such file"),
        (b"\xff\xfe", "is not UTF-8 text"),
        (b"hv1\n", "line 1: expected a name and a secret"),
        (b"=array x\n", "exactly one initiator secret, found 0"),
        (b"a x\nb y\n", "exactly one initiator secret, found 2"),
    ],
)
def test_invalid_chap_file_is_rejected_with_a_reason(tmp_path: Path, text: bytes | None, message: str) -> None:
    file = tmp_path / "secrets"
    if text is not None:
        file.write_bytes(text)
    with pytest.raises(BadChapFile, match=message):
        chap_secrets.credentials(file)
