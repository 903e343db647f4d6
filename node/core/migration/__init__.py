"""Live and quick migration of VMs.

Theory of operation. A live migration starts when a BeginMove is committed, and proceeds once `handover.admitted` allows
it. The source node then drives the migration:

1. It offers the VM to the target.
2. It copies the memory in rounds while the VM runs. Each round sends what was changed during the previous one.
3. When little memory is left to copy, it pauses the VM, waits for the outstanding write, and sends the rest.
4. When the target confirms that it has all the memory, the source reports that to the leader.
5. The leader commits either an AssignGroup with the next fencing token or a CancelMove.
6. After an AssignGroup, the target fences the source on the disk, as in a failover, and resumes the VM. The source
   powers off its copy and redirects waiting clients.

Only the committed database determines the owner. Before step 4 the source may abort and resume the VM at any time.
After step 4, the source stays paused until the database shows the result, and the target never starts a VM just because
it has received the memory. The VM therefore never runs on both nodes. If the memory is lost or does not match the disk,
the VM boots instead of resuming.

For a real VM, QEMU performs step 2 and pauses the guest at its end (`node/vm/qemu/migration.py`).

A quick migration (`offline`) saves the VM to its disk and restores it on the target.
"""
