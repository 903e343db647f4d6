"""Sends requests to a witness server."""

import asyncio

from model.storage.witness_file import ShareReply, ShareRequest
from node.net.witness_client import WitnessClient

DEADLINE_S = 20.0


async def exchange(share: WitnessClient, request: ShareRequest) -> ShareReply:
    """Send one request and assert that it gets exactly one reply."""
    answers: list[ShareReply] = []
    answered = asyncio.Event()

    def answer(reply: ShareReply) -> None:
        answers.append(reply)
        answered.set()

    share.call(request, answer)
    async with asyncio.timeout(2 * DEADLINE_S):
        await answered.wait()
    (reply,) = answers
    return reply
