"""The cluster database: its records, its initial state, and how committed commands change it."""
