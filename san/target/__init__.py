"""The shell around the array's core: driver, backing store, command journal, counters and injected faults."""
