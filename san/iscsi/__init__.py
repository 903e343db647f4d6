"""The array's iSCSI target: login, connections and the portal. Only `portal` uses sockets."""
