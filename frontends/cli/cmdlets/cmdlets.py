"""The product's cmdlets that are commands of `hvc`: what each takes, does where nothing is said, and returns.

A table, from which reading a line, `--help` and docs/cmdlets.md follow. A test compares it with the parameters that the
product has: each of them is taken, needs nothing, or is refused with the reason. A cmdlet that waits in the product
waits here, and no other does. Cmdlets that are no commands are listed at the end.

To add a cmdlet, write its row here and its line of the product's reference in
tests/frontends/cli/product_cmdlets.py, remove it from that list if it is there, and run `make cmdlets`.
"""

from __future__ import annotations

from typing import Final

from .parameters import (
    ARGUMENT,
    BEST,
    CIM,
    CLUSTER,
    HYPER_V,
    IGNORED,
    ITSELF,
    NAME,
    NAMES,
    NO_ID,
    OF_CLUSTER,
    ONE_STEP,
    PASSES_THRU,
    QUESTIONS,
    RULE_TYPE,
    UNLOCKED,
    WAIT,
    Cmdlet,
    Parameter,
    needless,
    option,
    refused,
    switch,
)

_GETS: Final[dict[str, Cmdlet]] = {
    "Get-Cluster": Cmdlet(
        ("get", "cluster"), (option("Name", "--lab"), *refused("there are no domains", "Domain"))
    ),
    "Get-ClusterNode": Cmdlet(("get", "node"), (NAMES, *OF_CLUSTER)),
    "Get-ClusterGroup": Cmdlet(
        ("get", "group"),
        (NAMES, *NO_ID, *refused("`--where OwnerNode=HyperV-1` shows those of one node", "InputObject"), CLUSTER),
    ),
    "Get-ClusterResource": Cmdlet(
        ("get", "resource"),
        (NAMES, *NO_ID, *refused("`--where OwnerGroup=D1` shows those of one group", "InputObject"), CLUSTER),
    ),
    "Get-ClusterResourceDependency": Cmdlet(
        ("get", "resourcedependency"),
        (Parameter("Resource", many=True), *refused("resources have no other id than their names", "Guid"), *ITSELF),
        ("Resource",),
    ),
    "Get-ClusterOwnerNode": Cmdlet(
        ("get", "ownernode"), (Parameter("Resource", many=True), Parameter("Group", many=True), *ITSELF), ()
    ),
    "Get-ClusterNetwork": Cmdlet(("get", "network"), (NAMES, *OF_CLUSTER)),
    "Get-ClusterNetworkInterface": Cmdlet(
        ("get", "networkinterface"),
        (NAMES, option("Node", "--where Node={}"), option("Network", "--where Network={}"), *OF_CLUSTER),
    ),
    "Get-ClusterFaultDomain": Cmdlet(
        ("get", "faultdomain"),
        (
            NAMES, option("Type", "--where Type={}", "FaultDomainType"),
            *refused("a fault domain has no other id than its name", "Id"), *CIM,
        ),
    ),
    "Get-ClusterAffinityRule": Cmdlet(("get", "affinityrule"), (NAMES, *CIM)),
    "Get-ClusterGroupSet": Cmdlet(
        ("get", "groupset"), (NAMES, *refused("there is no set that all others wait for", "IsGlobal"), *CIM)
    ),
    "Get-ClusterSharedVolume": Cmdlet(("get", "sharedvolume"), (NAMES, *OF_CLUSTER)),
    "Get-ClusterSharedVolumeState": Cmdlet(
        ("get", "csv"), (NAMES, option("Node", "--where Node={}"), *OF_CLUSTER)
    ),
    "Get-ClusterQuorum": Cmdlet(("get", "quorum"), OF_CLUSTER, ("Cluster",)),
    "Get-ClusterLog": Cmdlet(
        ("get", "log"),
        (
            option("Node", "--node", many=True),
            option("Destination", "--destination"),
            option("TimeSpan", "--time-span", "Span"),
            switch("UseLocalTime", "--use-local-time", "lt"),
            *refused("what the cluster is stands in a few lines at the head of the log, always", "SkipClusterState"),
            *refused("there is no health log", "Health"),
            *OF_CLUSTER,
        ),
        ("Node",),
        tells="the log; with -Destination a file for each node",
    ),
    "Get-WinEvent": Cmdlet(
        ("get", "events"),
        (
            Parameter(
                "LogName", "--channel",
                values={"System": "System", "Microsoft-Windows-FailoverClustering/Operational": "Operational"},
            ),
            option("ComputerName", "--node"),
            option("MaxEvents", "--last"),
            Parameter("Oldest", IGNORED, switch=True, why="the oldest is first anyway"),
            *refused("`--id`, `--since` and `--node` choose events", "FilterHashtable", "FilterXPath", "FilterXml"),
            *refused("only the events of the cluster are here", "ListLog", "ListProvider", "ProviderName", "Path",
                      "Force"),
            *refused("there are no accounts", "Credential"),
        ),
        ("LogName",),
        tells="events",
    ),
    "Test-Cluster": Cmdlet(
        ("test", "cluster"),
        (
            *needless("all nodes of a cluster are tested together", "Node"),
            *refused("storage is tested on LUNs that are made for it", "Disk"),
            *refused("there are no storage pools", "Pool"),
            option("ReportName", "--report"),
            switch("List", "--list"),
            option("Include", "--include", many=True),
            option("Ignore", "--ignore", many=True),
            Parameter("Force", IGNORED, switch=True, why="it asks nothing"),
            *OF_CLUSTER,
            *QUESTIONS,
        ),
        ("Node",),
        tells="what each test found",
    ),
}  # fmt: skip

_NODES: Final[dict[str, Cmdlet]] = {
    "Start-ClusterNode": Cmdlet(
        ("start",),
        (
            NAMES,
            switch("ForceQuorum", "--force-quorum", "fq", "FixQuorum"),
            switch("ClearQuarantine", "--clear-quarantine", "cq"),
            switch("IgnorePersistentState", "--ignore-persistent-state", "ips"),
            switch("PreventQuorum", "--prevent-quorum", "pq"),
            *needless("it never waits for more than the service", "Wait"),
            *ITSELF,
        ),
        noun="node",
        until="until its service runs; it joins after that",
    ),
    "Stop-ClusterNode": Cmdlet(
        ("stop",),
        (
            NAMES,
            *refused("hvc ends the process itself when its VMs have moved, and stays for that; go on with a shell's &",
                      "Wait"),
            *ITSELF,
            *QUESTIONS,
        ),
        noun="node",
    ),
    "Suspend-ClusterNode": Cmdlet(
        ("drain",),
        (
            NAMES,
            Parameter("Drain", IGNORED, switch=True, unless=("--pause-only",),
                      why="move the node's VMs to other nodes"),
            Parameter("ForceDrain", "--force", switch=True, beside="Drain"),
            Parameter("Wait", IGNORED, switch=True, unless=("--wait", "0"),
                      why="until the node is drained; without it the cmdlet returns while VMs are still there"),
            Parameter("TargetNode", "--to", beside="Drain"),
            *ITSELF,
            *QUESTIONS,
        ),
        ("Name", "TargetNode"),
        noun="node",
    ),
    "Resume-ClusterNode": Cmdlet(
        ("resume",),
        (
            NAMES,
            Parameter(
                "Failback", "--failback", values={"NoFailback": "none", "Immediate": "immediate", "Policy": "policy"}
            ),
            *ITSELF,
        ),
        ("Name", "Failback"),
        noun="node",
        until="until it may take VMs; those of -Failback come after that",
        always=("--wait", "0"),
    ),
    "Add-ClusterNode": Cmdlet(
        ("add", "node"),
        (
            NAMES,
            Parameter("NoStorage", IGNORED, switch=True, why="every node sees every LUN, and none is added"),
            *OF_CLUSTER,
        ),
        noun="node",
    ),
    "Remove-ClusterNode": Cmdlet(
        ("remove", "node"),
        (
            NAMES,
            Parameter("Force", IGNORED, switch=True, unasked=True, why="it does not ask first"),
            *ONE_STEP,
            *refused("all storage is the one array", "IgnoreStorageConnectivityLoss", "CleanupDisks"),
            *ITSELF,
            *QUESTIONS,
        ),
        noun="node",
        silent=True,
        asks=True,
        always=("--force",),
    ),
    "Clear-ClusterNode": Cmdlet(
        ("remove", "config"),
        (
            NAMES,
            Parameter("Force", "--force", switch=True, unasked=True),
            *ONE_STEP,
            *refused("all storage is the one array", "CleanupDisks"),
            *ITSELF,
            *QUESTIONS,
        ),
        noun="node",
        silent=True,
        asks=True,
    ),
}  # fmt: skip

_GROUPS: Final[dict[str, Cmdlet]] = {
    "Start-ClusterGroup": Cmdlet(
        ("online",), (NAME, UNLOCKED, *BEST, WAIT, *ITSELF), noun="group", always=("--kind", "group")
    ),
    "Stop-ClusterGroup": Cmdlet(
        ("offline",), (NAME, UNLOCKED, WAIT, *ITSELF), noun="group", always=("--kind", "group")
    ),
    "Move-ClusterGroup": Cmdlet(
        ("move",),
        (NAME, option("Node", "--to"), switch("IgnoreLocked", "--ignore-locked"), WAIT, *ITSELF),
        ("Name", "Node"),
        noun="group",
        always=("--type", "offline-action"),
    ),
    "Move-ClusterVirtualMachineRole": Cmdlet(
        ("move",),
        (
            NAME,
            option("Node", "--to"),
            switch("Cancel", "--cancel"),
            Parameter(
                "MigrationType", "--type",
                values={
                    "Live": "live", "Quick": "quick", "Shutdown": "shutdown", "ShutdownForce": "shutdown-force",
                    "TurnOff": "turn-off",
                },
            ),
            switch("IgnoreLocked", "--ignore-locked"),
            *NO_ID,
            WAIT,
            *ITSELF,
        ),
        ("Name", "Node"),
        noun="group",
    ),
    "Start-ClusterResource": Cmdlet(
        ("online",), (NAME, UNLOCKED, *BEST, WAIT, *ITSELF), noun="resource", always=("--kind", "resource")
    ),
    "Stop-ClusterResource": Cmdlet(
        ("offline",), (NAME, UNLOCKED, WAIT, *ITSELF), noun="resource", always=("--kind", "resource")
    ),
    "Test-ClusterResourceFailure": Cmdlet(
        ("break", "resource"), (NAME, *ITSELF), noun="resource",
        until="until the resource fails, not for its recovery",
    ),
    "Move-ClusterSharedVolume": Cmdlet(
        ("move",), (NAME, option("Node", "--to"), *ONE_STEP, *ITSELF), ("Name", "Node"), noun="sharedvolume",
        always=("--volume",),
    ),
    "Clear-ClusterDiskReservation": Cmdlet(
        ("remove", "reservation"),
        (
            option("Node", "--node"),
            Parameter("Disk", many=True, why="the number of its LUN"),
            Parameter("Force", IGNORED, switch=True, unasked=True, why="it does not ask first"),
            *QUESTIONS,
        ),
        ("Node",),
        silent=True,
        asks=True,
    ),
    "Set-ClusterOwnerNode": Cmdlet(
        ("set", "group"),
        (
            Parameter("Group"),
            option("Owners", "preferred={}"),
            *refused("possible owners are the group's: `hvc set group D1 possible=HyperV-1,HyperV-2`", "Resource"),
            *ITSELF,
        ),
        (),
        noun="group",
        silent=True,
    ),
    "Checkpoint-VM": Cmdlet(
        ("checkpoint", "vm"),
        (
            Parameter("Name", many=True, aliases=("VMName",)),
            Parameter("SnapshotName", ARGUMENT, aliases=("CheckpointName",), why="the path of the file to write"),
            *HYPER_V,
            *QUESTIONS,
        ),
        ("Name", "SnapshotName"),
        noun="group",
        silent=True,
    ),
    "Restore-VMSnapshot": Cmdlet(
        ("restore", "vm"),
        (
            Parameter("VMName"),
            Parameter("Name", ARGUMENT, why="the path of its file"),
            *HYPER_V,
            *refused("a checkpoint is a file, and -Name is its path", "VMSnapshot"),
            *QUESTIONS,
        ),
        ("Name", "VMName"),
        noun="group",
        silent=True,
        asks=True,
    ),
}  # fmt: skip

_RULES_AND_QUORUM: Final[dict[str, Cmdlet]] = {
    "New-ClusterAffinityRule": Cmdlet(("set", "affinityrule"), (NAME, RULE_TYPE, *CIM), noun="affinityrule"),
    "Set-ClusterAffinityRule": Cmdlet(
        ("set", "affinityrule"),
        (
            NAMES, RULE_TYPE, *refused("a rule that is there binds; remove it", "Enabled"), PASSES_THRU,
            Parameter("InputObject", many=True), *CIM,
        ),
        noun="affinityrule",
        silent=True,
    ),
    "Add-ClusterGroupToAffinityRule": Cmdlet(
        ("set", "affinityrule"),
        (NAMES, option("Groups", "--add", many=True), PASSES_THRU, Parameter("InputObject", many=True), *CIM),
        ("Name", "Groups"),
        noun="affinityrule",
        silent=True,
    ),
    "Remove-ClusterGroupFromAffinityRule": Cmdlet(
        ("set", "affinityrule"),
        (NAMES, option("Groups", "--drop", many=True), PASSES_THRU, Parameter("InputObject", many=True), *CIM),
        ("Name", "Groups"),
        noun="affinityrule",
        silent=True,
    ),
    "Remove-ClusterAffinityRule": Cmdlet(
        ("remove", "affinityrule"),
        (
            NAMES, *refused("nothing is left of it to show", "PassThru"), Parameter("InputObject", many=True), *CIM,
            *QUESTIONS,
        ),
        noun="affinityrule",
        silent=True,
    ),
    "Set-ClusterQuorum": Cmdlet(
        ("set", "quorum"),
        (
            option("DiskOnly", "--disk-only"),
            switch("NoWitness", "--node-majority", "NodeMajority"),
            option("DiskWitness", "--disk-witness", "NodeAndDiskMajority"),
            Parameter("FileShareWitness", "--file-share-witness", aliases=("NodeAndFileShareMajority",),
                      why="whatever path is given, the share is that of the lab file"),
            switch("CloudWitness", "--cloud-witness"),
            *needless("the account is that of the lab file", "AccountName", "Endpoint", "AccessKey", "SASToken",
                       "ContainerName", "Credential"),
            *OF_CLUSTER,
        ),
        (),
        noun="quorum",
    ),
}  # fmt: skip

CMDLETS: Final = _GETS | _NODES | _GROUPS | _RULES_AND_QUORUM
"""Cmdlets that are commands of ours."""


# ----------------------------------------------------------------------------------------------------------------------
# The product's cmdlets that are no commands of `hvc`, each with the reason or with what to do instead.
#
# A reason has to be true of every single cmdlet that it is given for.

_REASONS: Final[dict[str, str]] = {
    "a lab file makes a cluster: `hvc new lab`, then `hvc up`": "New-Cluster",
    "a lab is started as a whole with `hvc up`": "Start-Cluster",
    "a lab is ended as a whole with `hvc down`": "Stop-Cluster",
    "a lab is removed with `hvc down --purge`": "Remove-Cluster",
    "`hvc get cluster -o yaml` shows all properties": "Get-ClusterParameter",
    "`hvc set cluster` changes properties of the cluster, `hvc set group` those of a group": "Set-ClusterParameter",
    "a cluster has one profile from its creation on": "Update-ClusterFunctionalLevel",
    "a cluster in a workgroup is one with `workgroup = true` in its lab file": """
        New-WorkgroupCluster Remove-WorkgroupCluster Test-WorkgroupCluster Add-WorkgroupClusterNode
        Remove-WorkgroupClusterNode""",
    "`hvc status` shows every LUN and what it is for": "Get-ClusterAvailableDisk",
    "the LUNs of a cluster are those of its lab file ([[lun]])": "Add-ClusterDisk",
    "volumes are made with the lab ([[volume]])": "Add-ClusterSharedVolume Remove-ClusterSharedVolume",
    "a shared volume has no file system that could be damaged": "Repair-ClusterSharedVolume",
    "all storage is the one array": """
        Disable-ClusterStorageSpacesDirect Enable-ClusterStorageSpacesDirect Get-ClusterStorageSpacesDirect
        Repair-ClusterStorageSpacesDirect Set-ClusterStorageSpacesDirect Set-ClusterStorageSpacesDirectDisk""",
    "the VMs of a cluster are those of its lab file ([[vm]])": "Add-ClusterVirtualMachineRole",
    "a VM's configuration is in the cluster's database alone, and cannot differ from it":
        "Update-ClusterVirtualMachineConfiguration",
    "roles, their resources and what these depend on are those of the lab file ([[group]])": """
        Add-ClusterFileServerRole Add-ClusterGenericApplicationRole Add-ClusterGenericScriptRole
        Add-ClusterGenericServiceRole Add-ClusterGroup Add-ClusteriSCSITargetServerRole Add-ClusterPrintServerRole
        Add-ClusterResource Add-ClusterResourceDependency Add-ClusterScaleOutFileServerRole Add-ClusterServerRole
        Move-ClusterResource Remove-ClusterGroup Remove-ClusterResource Remove-ClusterResourceDependency
        Set-ClusterResourceDependency""",
    "`hvc get resourcedependency` lists them; there is no page of it": "Get-ClusterResourceDependencyReport",
    "the types of resources are those of docs/lab-file.md":
        "Add-ClusterResourceType Get-ClusterResourceType Remove-ClusterResourceType",
    "there is no maintenance mode of a resource; `hvc offline` and `hvc online` take its group off and on":
        "Suspend-ClusterResource Resume-ClusterResource",
    "an IP Address has no lease to renew": "Update-ClusterIPResource",
    "a Network Name is registered nowhere": "Update-ClusterNetworkNameResource",
    "there is no directory that could have an account of the cluster": """
        New-ClusterNameAccount Repair-ClusterNameAccount""",
    "there are no accounts": """
        Block-ClusterAccess Get-ClusterAccess Get-ClusterCredential Grant-ClusterAccess Remove-ClusterAccess""",
    "a resource has no registry keys": "Add-ClusterCheckpoint Get-ClusterCheckpoint Remove-ClusterCheckpoint",
    "sites, racks and chassis are those of the nodes in the lab file ([[node]])": """
        New-ClusterFaultDomain Remove-ClusterFaultDomain Set-ClusterFaultDomain Set-ClusterFaultDomainXML""",
    "`hvc get faultdomain -o yaml` shows them; there is no XML": "Get-ClusterFaultDomainXML",
    "a rule binds groups; every node reaches every shared volume": """
        Add-ClusterSharedVolumeToAffinityRule Remove-ClusterSharedVolumeFromAffinityRule""",
    "sets of groups are those of the lab file ([[set]])": """
        Add-ClusterGroupSetDependency Add-ClusterGroupToSet New-ClusterGroupSet Remove-ClusterGroupFromSet
        Remove-ClusterGroupSet Remove-ClusterGroupSetDependency Set-ClusterGroupSet""",
    "`hvc get groupset` shows them as ProviderNames": "Get-ClusterGroupSetDependency",
    "what is watched in a VM: `hvc set group D1 monitored_services=journal,spooler`":
        "Add-ClusterVMMonitoredItem Remove-ClusterVMMonitoredItem",
    "`hvc get group D1 -o yaml` shows a VM's monitored_services": "Get-ClusterVMMonitoredItem",
    "a restart of the VM resets it": "Reset-ClusterVMMonitoredState",
    "a node's heartbeat networks are the two buses": """
        Add-ClusterExcludedAdapter Get-ClusterExcludedAdapter Remove-ClusterExcludedAdapter
        Set-ClusterExcludedAdapter""",
    "nodes record everything; `hvc get log --level` chooses what is shown": "Set-ClusterLog",
    "`hvc get log`, `hvc get events` and `hvc get journal` show what there is": "Get-ClusterDiagnosticInfo",
}  # fmt: skip

NOT_EMULATED: Final[dict[str, str]] = {name: why for why, names in _REASONS.items() for name in names.split()}
"""Cmdlets of all versions that are no command of ours, and why each is none."""
