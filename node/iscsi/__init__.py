"""The node's iSCSI initiator: login, connections and CDB encoding. No sockets."""
