"""The node's iSCSI initiator: login, connections and CDB encoding. This package does no I/O."""
