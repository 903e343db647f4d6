"""Start labs, inject faults and observe the results. The orchestrator takes no part in a failover."""
