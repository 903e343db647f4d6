"""The embedded MQTT 3.1.1 broker, which serves as a heartbeat network when Mosquitto is not installed.

`codec` encodes and decodes packets, and `core` routes messages; neither does I/O. `server` handles sockets and timers.
Rationale: docs/decisions/0002-embedded-broker.md.
"""
