"""How a lab process logs in to a heartbeat network."""

from typing import Any

from runtime.security import access
from runtime.security.credentials import Credentials


def client_options(credentials: Credentials | None) -> dict[str, Any]:
    """Return the arguments of `aiomqtt.Client` that present `credentials`. Raises OSError."""
    if credentials is None:
        return {}
    if credentials.tls is None:
        return {"username": access.MQTT_USER, "password": credentials.token}
    return {"tls_context": credentials.mqtt_context(server=False)}
