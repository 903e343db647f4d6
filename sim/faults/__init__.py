"""Random labs and fault schedules, fault injection, and running one seed to a verdict."""
