"""Records a simulated lab in the history of a real run, so that `runs.verdict` can judge it.

The recorder only listens. It draws no random number and delivers no event, so a seed has the same facts without it.
It never asks the checkers either, because the verdict is compared with theirs.
"""
