# A disk on a host's own drive depends on no shared volume, and on no cluster (own_drive.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"
$disk = 'C:\VMs\local.vhdx'
function Get-LocalDisk { Get-Api objects/vhd | ForEach-Object { $_ } | Where-Object Path -like '\\*' }
function Get-Offered { @(Get-ClusterAvailableDisk; Get-ClusterResource | Where-Object OwnerGroup -eq 'Available Storage') | ForEach-Object Name }
function New-Local([long] $Size) { $null = New-VM Local 64MB -Path C:\VMs -NewVHDPath $disk -NewVHDSizeBytes $Size -SwitchName LAN }

# A LUN is used again, even for a smaller disk, and is never offered or shown.
$disks = (Get-Disk).Number -join ','
New-Local 64MB
Checkpoint-VM Local
Remove-VM Local -Force
Remove-Item $disk
Assert-Equal '' (Get-Offered)
New-Local 16MB
Assert-Equal "255,$(16MB)" (Get-LocalDisk | ForEach-Object { $_.Lun, $_.Size })
Assert-Equal $disks (Get-Disk).Number
Add-Record Local one
Stop-VM Local -TurnOff
Assert-Gaps '' { Resize-VHD $disk 24MB }
Assert-Equal "254,$(24MB)" (Get-LocalDisk | ForEach-Object { $_.Lun, $_.Size })
Assert-Equal '' (Get-Offered)

# A disk that returns from a volume leaves nothing there.
Move-VMStorage Local C:\ClusterStorage\Volume1\Local
Start-VM Local
Assert-Gaps '' { Move-VMStorage Local C:\Back }
Assert-Equal "254,$(24MB)" (Get-LocalDisk | ForEach-Object { $_.Lun, $_.Size })
Assert-Equal '' (Get-Offered)

Stop-VM Web -ComputerName HV2 -TurnOff
Assert-Gaps '' { Stop-ClusterResource Volume1 }
Assert-Equal Running (Get-VM Local).State
Add-Record Local two
$null = Start-ClusterResource Volume1
$null = Get-Reported { Remove-ClusterSharedVolume Volume1 }
Assert-Equal 'Running,False' @((Get-VM Local).State; Test-Path C:\ClusterStorage\Volume1)
Remove-Cluster -Force
Assert-Equal Running (Get-VM Local).State
Assert-Reported unformatted-disk { New-Cluster Next -Node HV1, HV2, HV3 }
Assert-Equal 'Cluster Disk 1' (Get-Offered)
Assert-Equal 'one,two' (Get-Record Local)
Assert-Reported local-disk-on-array { Stop-HvcProcess san }
$null = Start-HvcProcess san
'done'
