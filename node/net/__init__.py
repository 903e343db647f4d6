"""Network links: heartbeat buses, direct calls to peers, migration streams and the witness client."""
