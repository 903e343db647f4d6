# The known differences of roles, nodes and quorum. The script leaves the cluster stopped.
. $PSScriptRoot/Assert.ps1

function Wait-Node([string] $Name) { Wait-HvcCondition { (Get-ClusterNode $Name).State -eq 'Up' } }
# Restart-Computer itself is run only in containers.
function Restart-Node([string] $Name) { [HvCluster.Lab]::Post('restart', @{ name = $Name }) }

Assert-Reported validation-of-all-nodes { Test-Cluster -Node HV1 -Include Inventory }
Assert-Reported feature-of-later-version { New-ClusterAffinityRule Apart -RuleType DifferentNode }
Assert-Reported only-foreign-keys { Clear-ClusterDiskReservation -Disk 3 -Node HV2 -Force }
$null = Stop-ClusterResource Database
Assert-Reported dependents-follow { Start-ClusterResource Database }
Assert-Reported failed-role-goes-offline {
    Wait-HvcCondition {
        $null = Test-ClusterResourceFailure Front -ErrorAction Ignore
        $states = (Get-ClusterResource Database, Front).State
        "$states" -eq 'Offline Failed'
    }
}
foreach ($node in 'HV1', 'HV2', 'HV3') { Disconnect-HvcLink $node array }
Assert-Reported witness-does-not-move { Wait-Until { (Get-ClusterQuorum).QuorumResource.State -ne 'Online' } }
Assert-Reported storage-outage { Wait-Until { (Get-ClusterSharedVolume Volume1).State -eq 'Failed' }; (Get-ClusterGroup Web).State }
foreach ($node in 'HV1', 'HV2', 'HV3') { Connect-HvcLink $node }
Wait-HvcCondition { (Get-ClusterQuorum).QuorumResource.State -eq 'Online' -and (Get-ClusterSharedVolume Volume1).State -eq 'Online' }

Assert-Gaps '' { Stop-ClusterNode HV3; Start-ClusterNode HV3; Wait-Node HV3 }
New-VM Local 32MB -ComputerName HV3 | Set-VM -AutomaticStartAction Start -AutomaticStartDelay 60 -Passthru | Start-VM
Assert-Reported vm-needs-cluster { Get-Service ClusSvc -ComputerName HV3 | Stop-Service }
Assert-Reported vm-needs-cluster { Get-VM -ComputerName HV3 }
Assert-Reported shutdown-needs-service { Restart-Node HV3 }
Assert-Reported start-delay { Start-ClusterNode HV3 }
Wait-Node HV3
Stop-VM Local -ComputerName HV3 -TurnOff -Passthru | Remove-VM -Force
Set-ClusterOwnerNode -Group Web HV1, HV3
Assert-Reported evicted-node-remains { Remove-ClusterNode HV3 -Force }
Assert-Reported one-cluster { New-VM Outside -ComputerName HV3 }

Assert-Reported witness-is-not-checked { Set-ClusterQuorum -FileShareWitness \\nowhere\witness }
Assert-Gaps '' { Set-ClusterQuorum -FileShareWitness \\nas\witness }
$null = Stop-ClusterNode HV2
Assert-Reported last-node-stays { Stop-ClusterNode HV1 }

New-VM DC 32MB -Generation 2 -Path C:\VMs -NewVHDPath C:\VMs\dc.vhdx -NewVHDSizeBytes 40GB | Start-VM
Assert-Reported vm-needs-cluster { Stop-Cluster -Force }
Assert-Equal Stopped (Get-Service ClusSvc).Status
Assert-Reported vm-needs-cluster { Get-VM DC }
Assert-Reported prevent-quorum-has-no-vote { Start-ClusterNode HV2 -PreventQuorum }
Wait-HvcCondition { [HvCluster.Lab]::Get('quorum') } # fails until the node responds
$null = Stop-ClusterNode HV2
Assert-Equal Stopped (Get-Service ClusSvc -ComputerName HV2).Status
Assert-Reported ignore-persistent-state { Start-ClusterNode HV2 -IgnorePersistentState }
Stop-HvcProcess HV2
'done'
