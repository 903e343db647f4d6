"""Records the history of a run in a running lab, for `orchestrator.verdict` to judge."""
