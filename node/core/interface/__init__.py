"""The inputs and outputs of the node core: events, effects, messages, commands and saved state."""
