"""The virtual switch, which gives each VM a client port that stays the same when the VM moves."""
