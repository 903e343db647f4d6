<#
.SYNOPSIS
Drains, patches, restarts and resumes each of the other nodes of this cluster, one at a time.

.DESCRIPTION
The script restarts a node only once no VM runs on it, and only while all other nodes are up, the storage and the
network work, and the cluster can spare the node's vote. If a step fails or takes too long, it resumes the node that it
was working on, cancels the live migrations, and exits with status 1.

.EXAMPLE
hvc pwsh examples/powershell/Invoke-PatchNight.ps1
#>
#Requires -Modules FailoverClusters, Hyper-V
param(
    # Installs the updates. It receives the name of the drained node.
    [scriptblock] $Install = { },
    # How long a drain, a restart, a rejoin, a failback or a wait for the storage or the network may take.
    [int] $TimeoutSeconds = 600
)

$ErrorActionPreference = 'Stop'

function Assert-OthersUp($Node) {
    $missing = Get-ClusterNode | Where-Object { $_ -ne $Node -and $_.State -ne 'Up' }
    if ($missing) { throw "$($missing.Name -join ', ') is not up" }
}

function Assert-Drained($Node) {
    if ($Node.DrainStatus -ne 'Completed') { throw 'the node is no longer drained' }
    # A drain leaves the VMs without a cluster role where they are.
    $left = Get-VM -ComputerName $Node.Name | Where-Object State -notin 'Off', 'Saved'
    if ($left) { throw "a restart would stop $($left.Name -join ', ')" }
}

function Wait-Until([string] $What, [scriptblock] $Condition) {
    $deadline = (Get-Date).AddSeconds($TimeoutSeconds)
    while (-not (& $Condition)) {
        if ((Get-Date) -gt $deadline) { throw "timed out waiting for $What" }
        Start-Sleep -Milliseconds 500
    }
}

function Get-AnyVM { Get-VM -ComputerName (Get-ClusterNode | Where-Object State -in 'Up', 'Paused').Name }

function Get-MigratingVM { Get-AnyVM | Where-Object OperationalStatus -contains 'MigratingVirtualMachine' }

# A volume whose coordinator has stalled is still Online, but a VM that moves to another node loses its disk.
function Test-Storage {
    $members = (Get-ClusterNode | Where-Object State -in 'Up', 'Paused').Name
    $states = Get-ClusterSharedVolume | Where-Object State -ne 'Offline' | Get-ClusterSharedVolumeState
    $blocked = $states | Where-Object { $_.Node -in $members -and $_.StateInfo -in 'Paused', 'Unavailable' }
    -not $blocked -and -not (Get-AnyVM | Where-Object State -eq 'PausedCritical')
}

# A drain can move a VM to a node that its clients cannot reach. Disable the adapters that have no cable.
function Test-Network {
    $members = (Get-ClusterNode | Where-Object State -in 'Up', 'Paused').Name
    -not (Get-NetAdapter -CimSession $members | Where-Object Status -eq 'Disconnected')
}

function Wait-StorageAndNetwork {
    Wait-Until 'the storage to work' { Test-Storage }
    Wait-Until 'the network adapters to connect' { Test-Network }
}

# Dynamic quorum can make up for one node that leaves in order. Otherwise the remaining votes must be a majority.
function Test-QuorumWithout($Node) {
    $quorum = Get-ClusterQuorum
    if ($quorum.QuorumType -eq 'DiskOnly') { return $true }
    $voters = @(Get-ClusterNode | Where-Object NodeWeight -ne 0)
    $others = @($voters | Where-Object { $_ -ne $Node })
    $votes = @($others | Where-Object State -in 'Up', 'Paused').Count
    if ((Get-Cluster).DynamicQuorum -and $votes -eq $others.Count) { return $votes -gt 0 }
    $total = $voters.Count
    if ($quorum.QuorumResource) {
        $total++
        if ($quorum.QuorumResource.State -eq 'Online') { $votes++ }
    }
    2 * $votes -gt $total
}

# Leaves out the cluster's own groups. A role is PartialOnline if one of its resources was taken offline.
function Get-RunningRole($Node) {
    $roles = $Node | Get-ClusterGroup | Where-Object { -not $_.IsCoreGroup -and $_.GroupType -ne 'UserManager' }
    $roles | Where-Object State -in 'Online', 'PartialOnline'
}

function Test-RoleUp($Role) {
    $Role.State -in 'Online', 'PartialOnline' -and -not ($Role | Get-ClusterResource | Where-Object State -eq 'Failed')
}

function Test-Settled { -not (Get-MigratingVM) -and -not (Get-ClusterGroup | Where-Object State -eq 'Pending') }

# A failback leaves out a role that has moved since the drain, as one does to follow its volume's site.
function Move-RoleBack($Role, $Node) {
    if ($Role.OwnerNode -eq $Node) { return }
    $deadline = (Get-Date).AddSeconds($TimeoutSeconds)
    $move = @{ Node = $Node.Name; Wait = $TimeoutSeconds; ErrorAction = 'Stop' }
    if ($Role.GroupType -eq 'VirtualMachine') {
        $null = $Role | Move-ClusterVirtualMachineRole -MigrationType Live @move
    }
    else {
        $null = $Role | Move-ClusterGroup @move
    }
    if ((Get-Date) -ge $deadline) { throw "timed out waiting for $Role to return" }
}

function Stop-Maintenance($Node) {
    # Resume first, or the drain would continue with the next VM.
    if ($Node.State -eq 'Paused') { $null = $Node | Resume-ClusterNode }
    Wait-Until 'the migrations to end' {
        # A queued migration begins when another is cancelled. One that has just ended cannot be cancelled.
        foreach ($vm in Get-MigratingVM) {
            $null = Move-ClusterVirtualMachineRole -VMId $vm.Id -Cancel -ErrorAction SilentlyContinue
        }
        Test-Settled
    }
}

foreach ($node in Get-ClusterNode | Where-Object Name -ne $env:COMPUTERNAME) {
    try {
        Assert-OthersUp $node
        Wait-StorageAndNetwork
        Wait-Until 'the roles to start' { -not ($node | Get-ClusterGroup | Where-Object State -eq 'Pending') }
        $roles = Get-RunningRole $node
        # -Wait has no time limit, and a migration can hang.
        $null = $node | Suspend-ClusterNode -Drain
        Wait-Until 'the drain' { $node.DrainStatus -ne 'InProgress' }
        if ($node.DrainStatus -ne 'Completed') { throw 'the drain failed' }
        Assert-Drained $node
        "$node is drained"
        & $Install $node.Name
        Assert-OthersUp $node
        Wait-StorageAndNetwork
        # A volume returns to a paused node if no other node reaches its disk.
        Wait-Until 'the volumes to leave' {
            -not (Get-ClusterSharedVolume | Where-Object { $_.State -eq 'Online' -and $_.OwnerNode -eq $node })
        }
        if (-not (Test-QuorumWithout $node)) { throw 'a restart would endanger quorum' }
        # Another operator may have resumed the node, or started a VM, during the installation.
        Assert-Drained $node
        Restart-Computer -ComputerName $node.Name -Force -Wait -Timeout $TimeoutSeconds
        Wait-Until "$node to join" { $node.State -eq 'Paused' }
        Wait-StorageAndNetwork
        $null = $node | Resume-ClusterNode -Failback Immediate
        # A VM that has returned may leave again, to follow its volume's site, before the last one is back.
        $returned = @{}
        Wait-Until 'the failback' {
            $settled = Test-Settled
            Get-RunningRole $node | ForEach-Object { $returned[$_.Name] = $true }
            $settled
        }
        foreach ($role in $roles | Where-Object { -not $returned[$_.Name] }) { Move-RoleBack $role $node }
        Wait-Until 'the roles to settle' { Test-Settled }
        Wait-StorageAndNetwork
        $down = $roles | Where-Object { -not (Test-RoleUp $_) }
        if ($down) { throw "$($down.Name -join ', ') is not online after the failback" }
        "$node is patched"
    }
    catch {
        "Stopped at ${node}: $_"
        try { Stop-Maintenance $node }
        catch { "$node may still be paused, or VMs may still be moving: $_" }
        exit 1
    }
}
