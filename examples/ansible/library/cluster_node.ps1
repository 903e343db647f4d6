#!powershell
# An Ansible module that drains or resumes the node on which it runs. It needs nothing but ansible-core.
#
#   drained   pause the node, wait until it can be restarted without an outage, and return the `roles` that it had
#   up        resume the node, and begin the failback
#   settled   wait until no role is moving, move back the `roles` that have not returned, and check that all are online
#   aborted   resume the node without a failback, and cancel the cluster's live migrations
#
# A wait fails after `timeout` seconds.

#AnsibleRequires -CSharpUtil Ansible.Basic

$module = [Ansible.Basic.AnsibleModule]::Create($args, @{
    options = @{
        state = @{ type = 'str'; required = $true; choices = @('drained', 'up', 'settled', 'aborted') }
        roles = @{ type = 'list'; elements = 'str'; default = @() }
        timeout = @{ type = 'int'; default = 600 }
    }
})
$node = Get-ClusterNode -Name $env:COMPUTERNAME

function Wait-Until([string] $What, [scriptblock] $Condition) {
    $deadline = (Get-Date).AddSeconds($module.Params.timeout)
    while (-not (& $Condition)) {
        if ((Get-Date) -gt $deadline) { $module.FailJson("Timed out waiting for $What.") }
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
    $deadline = (Get-Date).AddSeconds($module.Params.timeout)
    $move = @{ Node = $Node.Name; Wait = $module.Params.timeout; ErrorAction = 'Stop' }
    if ($Role.GroupType -eq 'VirtualMachine') {
        $null = $Role | Move-ClusterVirtualMachineRole -MigrationType Live @move
    }
    else {
        $null = $Role | Move-ClusterGroup @move
    }
    if ((Get-Date) -ge $deadline) { $module.FailJson("Timed out waiting for $Role to return.") }
}

switch ($module.Params.state) {
    'drained' {
        Wait-StorageAndNetwork
        $module.Result.changed = $node.DrainStatus -ne 'Completed'
        Wait-Until 'the roles to start' { -not ($node | Get-ClusterGroup | Where-Object State -eq 'Pending') }
        $roles = Get-RunningRole $node
        $module.Result.roles = @($roles | ForEach-Object Name)
        # -Wait has no time limit, and a migration can hang.
        if ($module.Result.changed) { $null = $node | Suspend-ClusterNode -Drain }
        Wait-Until "the drain of $node" { $node.DrainStatus -ne 'InProgress' }
        if ($node.DrainStatus -ne 'Completed') { $module.FailJson("The drain of $node failed.") }
        Wait-StorageAndNetwork
        # A volume returns to a paused node if no other node reaches its disk.
        Wait-Until 'the volumes to leave' {
            -not (Get-ClusterSharedVolume | Where-Object { $_.State -eq 'Online' -and $_.OwnerNode -eq $node })
        }
        if (-not (Test-QuorumWithout $node)) { $module.FailJson("A restart of $node would endanger quorum.") }
        # These checks come last, because another operator may have acted during the waits.
        if ($node.DrainStatus -ne 'Completed') { $module.FailJson("$node is no longer drained.") }
        # A drain leaves the VMs without a cluster role where they are.
        $left = Get-VM | Where-Object State -notin 'Off', 'Saved'
        if ($left) { $module.FailJson("A restart of $node would stop $($left.Name -join ', ').") }
    }
    'up' {
        if ($node.State -eq 'Paused') {
            Wait-StorageAndNetwork
            $null = $node | Resume-ClusterNode -Failback Immediate
            $module.Result.changed = $true
        }
        elseif ($node.State -ne 'Up') {
            $module.FailJson("$node is $($node.State).")
        }
    }
    'settled' {
        # A VM that has returned may leave again, to follow its volume's site, before the last one is back.
        $returned = @{}
        Wait-Until 'the roles to move' {
            $settled = Test-Settled
            Get-RunningRole $node | ForEach-Object { $returned[$_.Name] = $true }
            $settled
        }
        $roles = Get-ClusterGroup | Where-Object Name -in $module.Params.roles
        foreach ($role in $roles | Where-Object { -not $returned[$_.Name] }) {
            Move-RoleBack $role $node
            $module.Result.changed = $true
        }
        Wait-Until 'the roles to settle' { Test-Settled }
        Wait-StorageAndNetwork
        $down = $roles | Where-Object { -not (Test-RoleUp $_) }
        if ($down) { $module.FailJson("$($down.Name -join ', ') is not online after the failback.") }
    }
    'aborted' {
        # Resume first, or the drain would continue with the next VM.
        if ($node.State -eq 'Paused') {
            $null = $node | Resume-ClusterNode
            $module.Result.changed = $true
        }
        Wait-Until 'the migrations to end' {
            # A queued migration begins when another is cancelled. One that has just ended cannot be cancelled.
            foreach ($vm in Get-MigratingVM) {
                $null = Move-ClusterVirtualMachineRole -VMId $vm.Id -Cancel -ErrorAction SilentlyContinue
                $module.Result.changed = $true
            }
            Test-Settled
        }
    }
}
$module.ExitJson()
