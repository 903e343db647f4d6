"""Commands of `hvc` about a lab and its processes: start it, break it, play stories on it."""
