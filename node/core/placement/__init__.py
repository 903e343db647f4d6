"""Choose nodes for groups. This package only computes placements; the leader proposes them.

Theory of operation. The leader builds `Candidates`, a snapshot of the available nodes, their free memory and the
locations of running groups. Affinity rules and anti-affinity classes become per-group constraints (`Bond`).
Groups are then placed in priority order, and each placement takes the earlier ones into account:

1. `placement.obstacle` excludes the nodes that cannot take the group, and `placement.choose` picks one of the rest: by
   the preferred owners list if there is one, and otherwise by fault domain and then by fewest groups or next id.
2. If no node is left, `arrangement` calls `search`, a bounded backtracking search, to place the group together with
   others in the same plan.
3. If that fails, lower-priority groups are preempted to free memory (`placement.make_room`), or running groups that
   share a rule with the group are moved. As few groups as possible are moved.
4. Otherwise the group waits, and the rule or obstacle responsible is reported.

Hard rules exclude nodes; soft rules only rank them. All choices are deterministic and name the rule that made them.
"""
