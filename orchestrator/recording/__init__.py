"""Records the history of a run in a running lab, for `runs.verdict` to judge."""
