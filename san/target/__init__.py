"""The I/O layer around the array's state machine: driver, backing store, command journal, counters and faults."""
