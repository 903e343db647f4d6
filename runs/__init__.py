"""What a run does in any world: play a scenario or a chaos plan, record a history, and judge it."""
