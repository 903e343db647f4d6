"""Types for recorded history: facts, Windows event ids, and invariants over recorded histories."""
