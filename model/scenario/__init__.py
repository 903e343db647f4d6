"""The scenario file format. `sim/scenario` and `orchestrator/scenario` run scenarios."""
