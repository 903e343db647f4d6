"""`hvc chaos` in a running lab. `runs.chaos` chooses and plays the attacks."""
