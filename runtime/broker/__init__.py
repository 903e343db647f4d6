"""The embedded MQTT 3.1.1 broker: what a lab uses as a heartbeat network where Mosquitto is not installed.

`codec` turns bytes into packets and back, `core` decides who gets what, `__main__` has sockets and timers. The first
two do no I/O. Why there is a broker of our own: docs/decisions/0002-embedded-broker.md.
"""
