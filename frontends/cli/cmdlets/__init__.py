"""Run FailoverClusters cmdlets by translating them into `hvc` commands."""
