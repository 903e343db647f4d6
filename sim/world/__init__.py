"""The simulated environment in which the real state machines run: clock, network, array, machines and clients."""
