"""The simulated environment of the real cores: clock, network, array, machines and clients."""
