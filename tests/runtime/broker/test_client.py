"""The MQTT client of the nodes and the switch."""

import asyncio
import contextlib
from pathlib import Path

import aiomqtt
import pytest

from runtime.broker.client import MqttClient
from runtime.process import ports
from tests.runtime.broker.broker_process import running

pytestmark = pytest.mark.system


@pytest.mark.parametrize(("kind", "errors"), [(MqttClient, 0), (aiomqtt.Client, 1)], ids=["ours", "aiomqtt"])
async def test_socket_that_closes_after_a_publish_is_not_watched(
    kind: type[aiomqtt.Client], errors: int, tmp_path: Path
) -> None:
    """If the case of aiomqtt fails, aiomqtt was fixed and our subclass can go."""
    raised: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: raised.append(context["exception"]))
    async with running("embedded", tmp_path) as broker:
        with contextlib.suppress(aiomqtt.MqttError):
            async with kind(ports.LOOPBACK, broker.port, timeout=1) as client:
                client._client.publish("topic", b"payload")
                client._client._sock_close()  # as paho does when it reads the end of the connection
                await asyncio.sleep(0)
    assert len(raised) == errors
