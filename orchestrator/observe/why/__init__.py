"""`hvc why`: explain the state of a group or a node from the recorded facts."""
