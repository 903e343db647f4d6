"""The lab in which tests add VMs and volumes."""

LAB = """
cluster = { name = "GROWS", timing = "lab" }
node = [{ name = "HyperV-1", transport = "iscsi" }, { name = "HyperV-2", transport = "iscsi" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "4 MiB" }]
witness = { lun = 1 }
vm = [{ name = "D1", lun = 2, boot_delay_ms = 500 }]
"""
