# Swallows errors in each way that scripts do. The closing warning must list exactly what the comments name.
. $PSScriptRoot/Assert.ps1

# Printing an object in its default view reads only what is emulated, whether or not its module is loaded.
$printed = Invoke-Command HV1 { Get-VM Web; Get-VHD -VMId (Get-VM Web).Id } | Out-String
Assert-Equal 'True,True' @($printed -match 'Running'; $printed -match 'VhdFormat')
Assert-Equal True ((Get-VHD -VMId (Get-VM Web).Id | Out-String) -match 'VhdFormat')

$cluster = Get-Cluster
try { [Microsoft.HyperV.PowerShell.ReplicationWmiState]::Ready } catch {} # gap: The type Microsoft.HyperV.PowerShell.ReplicationWmiState
$null = $cluster | Select-Object Name, RolloutAudience # gap: The property Cluster.RolloutAudience
$null = $cluster | Format-Table Name, WprSessionCount | Out-String # gap: The property Cluster.WprSessionCount
$null = $cluster | Measure-Object S2DBusTypes -Sum -ErrorAction Ignore # gap: The property Cluster.S2DBusTypes
try { $cluster | Where-Object S2DOptimizations -eq 1 } catch { } # gap: The property Cluster.S2DOptimizations
$null = try { $cluster.DumpPolicy } catch { } # gap: The property Cluster.DumpPolicy
$null = Test-Cluster -List | Select-Object -First 1 | ConvertTo-Csv # gap: The property ClusterTestInfo.Description
$null = Get-ClusterNode HV1 | ConvertTo-Json -Depth 0 -WarningAction Ignore # gap: The property ClusterNode.UniqueID
# gap: The property ClusterNode.FailbackStatus
# gap: The property ClusterNode.HyperthreadingEnabled
$null = Get-ClusterResource 'Cluster Name' | Get-ClusterParameter CreatingDC | Out-String # gap: The property ClusterParameter.CreatingDC
Get-ClusterS2D -ErrorAction SilentlyContinue # gap: Get-ClusterS2D
try { Get-Cluster -ClusterSet Set } catch { } # gap: Get-Cluster -ClusterSet
$null = Get-VM -Credential ([pscredential]::new('user', [securestring]::new())) # gap: Get-VM -Credential
try { Get-ADComputer HV1 } catch { } # gap: Get-ADComputer
$null = Test-Path Cert:\LocalMachine # gap: The drive CERT:
try { Get-Typo } catch { }
$null = $cluster.NoSuchPropertyOnWindowsEither

Assert-Equal 'The property Cluster.RolloutAudience is not emulated by hvcluster.' (
    $cluster | Select-Object RolloutAudience 3>&1 | Where-Object { $_ -is [Management.Automation.WarningRecord] })

# A remote session reports what it reads. An object that it returns reports what the caller reads, and nothing else.
$remote = Invoke-Command HV2 {
    $null = Get-Cluster | Select-Object S2DCacheBehavior # gap: The property Cluster.S2DCacheBehavior
    Get-Cluster
}
Assert-Equal PS $remote.Name
$null = $remote | Select-Object S2DCacheDesiredState # gap: The property Cluster.S2DCacheDesiredState
Assert-Error '*Cluster.S2DCacheDesiredState is not emulated*' { $remote.S2DCacheDesiredState }
$null = Start-Job { Get-Cluster | Select-Object WprSessionCoolOffTime } | Receive-Job -Wait # gap: The property Cluster.WprSessionCoolOffTime
'done'
exit 5
