"""Read the state, logs and history of a running lab."""
