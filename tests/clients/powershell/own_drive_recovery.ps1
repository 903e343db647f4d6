# The file of a disk on a host's own drive has its current data without quorum (own_drive.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"
$disk = 'C:\VMs\local.vhd'
function Test-Record([string] $File, [string] $Text) { [IO.File]::ReadAllText($File).Contains($Text) }

# HV3 never hears of the VM. The last record is in a differencing layer, and no script has read it.
$null = Stop-HvcProcess HV3
$null = New-VM Local 64MB -Path C:\VMs -NewVHDPath $disk -NewVHDSizeBytes 16MB -SwitchName LAN
$configuration = Get-Configuration C:\VMs
Add-Record Local first-record
Checkpoint-VM Local Before
Add-Record Local second-record
Assert-Reported vm-needs-cluster { Stop-Cluster -Force }

Assert-Gaps '' { Copy-Item C:\VMs C:\Backup -Recurse }
Assert-Equal 'True,True' @(Test-Record C:\Backup\local.vhd first-record; Test-Record C:\Backup\local.vhd second-record)
Assert-Equal local.vhd (Get-ChildItem C:\VMs -File).Name
Assert-Equal "$(16MB)" (Get-VHD $disk).Size
Compress-Archive $disk C:\all.zip
Assert-Reported local-disk-on-array { Remove-Item $disk }
Assert-Error '*can only be read*' { Copy-Item C:\Backup\local.vhd $disk }

$null = Stop-HvcProcess san
Assert-Error '*current data*unavailable*' { Copy-Item $disk C:\stale.vhd }
Assert-Equal False (Test-Path C:\stale.vhd)
$null = Start-HvcProcess san

$null = Start-ClusterNode HV3 -ForceQuorum
Wait-Until { (Get-Api cluster).unregistered_vms }
Assert-Equal True (Test-Record $disk second-record)
$null = Start-ClusterNode HV1
Wait-Until { try { (Get-ClusterNode HV1).State -eq 'Up' } catch { $false } }
$null = Import-VM $configuration
Assert-Equal 'Before,first-record,second-record' @((Get-VMSnapshot Local).Name; Get-Record Local)

# A script outlives its host.
Add-Record Local third-record
$null = Stop-HvcProcess HV1
Copy-Item $disk C:\last.vhd
Assert-Equal True (Test-Record C:\last.vhd third-record)
'done'
