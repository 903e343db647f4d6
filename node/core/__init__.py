"""The cluster service as a pure state machine: it takes a time and an event, and returns effects. It does no I/O."""
