"""Types and pure rules shared by all processes. Uses only the standard library, with no I/O and no clock."""
