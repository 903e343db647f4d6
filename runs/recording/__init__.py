"""Records a run by the same rules in a running lab and in the simulator, for `runs.verdict` to judge."""
