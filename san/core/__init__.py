"""The array's core: command execution, registrations and reservations, without I/O or clocks."""
