"""Run and monitor the groups that the database assigns to this node. The leader makes all placement decisions."""
