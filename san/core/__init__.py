"""The array's I/O-free state machine (core), which executes commands and manages registrations and reservations."""
