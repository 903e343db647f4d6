# Creating, moving and removing a VM and a volume (hosts.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
$Namespace = 'Microsoft.HyperV.PowerShell'

$null = Get-ClusterAvailableDisk | Add-ClusterDisk
$available = Get-ClusterGroup 'Available Storage' | Get-ClusterResource
Assert-Equal 'Cluster Disk 4,Physical Disk' @($available.Name; $available.ResourceType)
$available | Remove-ClusterResource -Force
Assert-Error 'NotEmulated,*' { Remove-ClusterResource 'Cluster Name' -Force }
$disk = Get-ClusterAvailableDisk | Add-ClusterDisk
Assert-Gaps '' { $disk | Out-String }
Assert-Reported added-disk-is-online { $disk.State }
Assert-Equal 'ClusterResource,Cluster Disk 4,Available Storage,Online,Online' @(
    $disk.GetType().Name; $disk.Name; $disk.OwnerGroup.Name; $disk.State; $disk.OwnerGroup.State)
$diskId = $disk.Id
Assert-Equal '' (Get-ClusterAvailableDisk)
$volume = $disk | Add-ClusterSharedVolume
Assert-Equal "Cluster Disk 4,$diskId" @($volume.Name; $volume.Id)
Assert-Equal '' (Get-ClusterGroup 'Available Storage' | Get-ClusterResource)

# The folder Volume1 belongs to CSV1.
$vm = New-VM Shop 512MB -NewVHDPath C:\ClusterStorage\Volume2\Shop.vhdx -NewVHDSizeBytes 8MB
Assert-Objects VirtualMachine Shop $vm
Assert-Equal 'C:\ClusterStorage\Volume2\Shop.vhdx' $vm.HardDrives.Path
Assert-Error '*already exists*' { New-VM shop }
Assert-Equal 'Shop,Offline' (Add-ClusterVirtualMachineRole Shop | ForEach-Object { $_.Name, $_.State })
Assert-Equal 'Running' (Start-VM Shop -Passthru).State

function Get-Access { ($volume | Get-ClusterSharedVolumeState).StateInfo | Select-Object -Unique | Join-String -Separator ',' }
Assert-Error 'NotEmulated,*' { $volume | Suspend-ClusterResource }
Assert-Error '*has no volume*' { $volume | Suspend-ClusterResource -RedirectedAccess -VolumeName C:\ClusterStorage\Volume1 }
$info = (Suspend-ClusterResource 'Cluster Disk 4' -RedirectedAccess -Force).SharedVolumeInfo
Assert-Equal 'True,NoDirectIO' @($info.RedirectedAccess; $info.FaultState)
Wait-Until { (Get-Access) -eq 'FileSystemRedirected' }
Assert-Equal 'UserRequest' ($volume | Get-ClusterSharedVolumeState -Node HV1).FileSystemRedirectedIOReason
Assert-Equal 'False' ($volume | Resume-ClusterResource -VolumeName C:\ClusterStorage\Volume2).SharedVolumeInfo.RedirectedAccess
Wait-Until { (Get-Access) -eq 'Direct' }
Assert-Equal 'Offline' ($volume | Stop-ClusterResource).State
Wait-Until { (Get-Access) -eq 'Unavailable' -and (Get-VM Shop).State -ne 'Running' }
Assert-Error '*failing the resource*not online*' { $volume | Test-ClusterResourceFailure }
Assert-Equal 'Online' (Start-ClusterResource 'cluster disk 4').State
Wait-Until { (Get-Access) -eq 'Direct' -and (Get-VM Shop).State -eq 'Running' }

Assert-Error '*in use*' { Remove-ClusterSharedVolume 'Cluster Disk 4' }
Move-VMStorage Shop C:\ClusterStorage\Volume1\Shop
Assert-Equal $vm.Id (Get-VM Shop).Id

# The first disk fits on Volume2, but the second does not.
$free = (Get-ClusterSharedVolume 'Cluster Disk 4').SharedVolumeInfo.Partition.FreeSpace
$null = New-VHD C:\ClusterStorage\Volume2\filler.vhd -Fixed -SizeBytes ($free - 3MB)
$null = New-VHD C:\ClusterStorage\Volume1\log.vhd -Fixed -SizeBytes 3MB
Add-VMHardDiskDrive Shop -ControllerType SCSI -Path C:\ClusterStorage\Volume1\log.vhd
Move-VMStorage Shop C:\ClusterStorage\Volume2\Shop -ErrorAction SilentlyContinue -ErrorVariable failure -WarningVariable partly 3>$null
Assert-Equal 'True,True' @("$failure" -like '*0x80070070*'; "$partly" -like 'Only 1 of 2 *Volume2*Shop.vhdx*')
Move-VMStorage Shop C:\ClusterStorage\Volume1\Shop
Remove-Item C:\ClusterStorage\Volume2\filler.vhd
Get-VMHardDiskDrive Shop -ControllerType SCSI | Remove-VMHardDiskDrive

$disk = $volume | Remove-ClusterSharedVolume
Assert-Equal "Cluster Disk 4,$diskId,Available Storage,Online" @($disk.Name; $disk.Id; $disk.OwnerGroup.Name; $disk.State)
Assert-Equal 'CSV1,Volume1' @((Get-ClusterSharedVolume).Name, (Get-ChildItem C:\ClusterStorage).Name)
Assert-Error 'InvalidState,*' { Remove-VM Shop -Force }
Stop-VM Shop
function Get-ShopId {
    $group = Get-ClusterGroup Shop
    (Get-VM Shop).Id, $group.Id, (Get-VMNetworkAdapter Shop).MacAddress, (Get-VHD (Get-VM Shop).Id).DiskIdentifier
    ($group | Get-ClusterResource).Id
}
$ids = Get-ShopId
(Get-ClusterGroup Shop).Description = 'payroll'
(Get-ClusterResource 'Virtual Machine Shop').Description = 'guest'
Disable-VMIntegrationService -VMName Shop -Name 'Time Synchronization'
function Get-ShopSetting {
    (Get-ClusterGroup Shop).Description, (Get-ClusterResource 'Virtual Machine Shop').Description,
    (Get-VMIntegrationService Shop 'Time Synchronization').Enabled -join '/'
}
Assert-Equal 'payroll/guest/False' (Get-ShopSetting)
Remove-VM Shop -Force

Remove-Item C:\ClusterStorage\Volume1\Shop -Recurse
New-VM Shop -NewVHDPath C:\ClusterStorage\Volume1\Shop.vhdx -NewVHDSizeBytes 8MB | Start-VM
$null = Add-ClusterVirtualMachineRole Shop
Assert-Equal '' (Get-ShopId | Where-Object { $_ -in $ids })
Assert-Equal '//True' (Get-ShopSetting)
Assert-Error '*-RemoveResources*' { Remove-ClusterGroup Shop -Force }
Remove-ClusterGroup Shop -RemoveResources -Force
Stop-VM Shop -TurnOff -Passthru | Remove-VM -Force
Remove-Item C:\ClusterStorage\Volume1\Shop.vhdx
Assert-Equal 'Solo,Web' (Get-VM | Sort-Object Name).Name
'done'
