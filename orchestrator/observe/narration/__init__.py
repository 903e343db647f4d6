"""How a demo reports its progress."""
