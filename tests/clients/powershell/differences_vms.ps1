# The known differences of VMs, checkpoints and disks, each next to a similar use that does not meet it.
. $PSScriptRoot/Assert.ps1
$root = 'C:\ClusterStorage\Volume1'

Assert-Gaps '' {
    New-VM App 32MB -Path $root -NewVHDPath $root\app.vhdx -NewVHDSizeBytes 20GB -SwitchName LAN
    Add-VMHardDiskDrive App SCSI -Path (New-VHD $root\data.vhdx 16MB).Path
    Checkpoint-VM App One
    Rename-VMCheckpoint -VMName App -Name One -NewName Two
    Start-VM App; Get-VM App | Out-String; Stop-VM App -TurnOff
    Restore-VMSnapshot -VMName App -Name Two -Confirm:$false
    (Get-VMHardDiskDrive App).ControllerType; (Get-Disk).Number
    Get-ChildItem $root\*.vhdx; Get-ChildItem $root -Recurse -Filter *.log; (Get-Volume).SizeRemaining
}
Assert-Reported no-avhdx { (Get-VMHardDiskDrive App).Path }
Assert-Reported no-avhdx { Get-VMHardDiskDrive App | Select-Object Path }
Assert-Reported no-avhdx { (Get-CimInstance Msvm_StorageAllocationSettingData -Namespace root/virtualization/v2).HostResource }
Assert-Reported no-avhdx { Get-ChildItem C:\ClusterStorage -Recurse -Include *.avhdx }
Assert-Reported no-avhdx { Get-ChildItem $root -Recurse }
Assert-Reported no-avhdx { Test-Path $root\*.avhd* }
Set-Content $root\large.txt ('x' * 2MB)
Assert-Reported files-take-no-space { (Get-ClusterSharedVolume Volume1).SharedVolumeInfo.Partition.FreeSpace }
Assert-Reported files-take-no-space { (Get-Volume).SizeRemaining }
Assert-Reported lun-grows { (Get-Disk 2).Size }
Assert-Reported export-without-checkpoints { Export-VM App C:\Backup }
Assert-Reported checkpoint-name-is-unique { Checkpoint-VM App Two -ErrorAction SilentlyContinue }
Assert-Error '*run ?Remove-VMSnapshot -VMName App?' { Resize-VHD $root\data.vhdx 32MB }
Assert-Reported disk-in-checkpoint { Get-VMHardDiskDrive App -ControllerType SCSI | Remove-VMHardDiskDrive }
Assert-Reported disk-has-one-vm { Add-VMHardDiskDrive Web SCSI -Path $root\data.vhdx }
Assert-Reported vm-name-is-unique { New-VM App -ComputerName HV2 }
Add-VMDvdDrive App
Assert-Reported devices-are-not-restored { Restore-VMSnapshot -VMName App -Name Two -Confirm:$false }
Remove-VMSnapshot App
Get-VMHardDiskDrive App -ControllerType SCSI | Remove-VMHardDiskDrive
Remove-Item $root\data.vhdx
Assert-Reported sector-size { Add-VMHardDiskDrive App SCSI -Path (New-VHD $root\wide.vhdx 16MB -LogicalSectorSizeBytes 4096).Path }
$null = New-VHD $root\parent.vhdx 16MB
Assert-Reported differencing-disk-merged { Add-VMHardDiskDrive App SCSI -Path (New-VHD $root\child.vhdx -ParentPath $root\parent.vhdx).Path }

Set-VM App -DynamicMemory -MemoryMinimumBytes 32MB -AutomaticCheckpointsEnabled $true -CheckpointType Standard
Set-VMProcessor App -Count 2 -Reserve 100
Set-VMProcessor Web -Reserve 50
Assert-Reported no-automatic-checkpoint, processor-reserve { Start-VM App }
Set-VMProcessor App -Reserve 0
Assert-Reported static-memory { (Get-VM App).MemoryAssigned }
Assert-Reported built-in-guest { Wait-VM App -For Heartbeat -Timeout 30 }
Assert-Reported no-guest-address { (Get-VM App).NetworkAdapters.IPAddresses }
Assert-Reported checkpoint-without-memory { Checkpoint-VM App Running -Passthru | Restore-VMSnapshot -Confirm:$false }
Assert-Reported missing-iso { (Get-VMDvdDrive App)[1] | Set-VMDvdDrive -Path C:\setup.iso }
$null = Suspend-ClusterNode HV2
Assert-Reported move-to-paused-host { Move-VM App HV2 }
$null = Resume-ClusterNode HV2
Assert-Reported later-devices-are-not-checked { Move-VM App HV2 }
Assert-Reported guest-is-not-restarted { Invoke-HvcVMFault App }
Stop-VM App -ComputerName HV2 -TurnOff
Remove-VM App -ComputerName HV2 -Force

Assert-Reported move-of-clustered-vm { Move-VM Web HV2 }
Suspend-VM Web -ComputerName HV2
Assert-Reported paused-vm-resumes { Move-ClusterGroup Web HV1 }
Stop-VM Solo -TurnOff
Assert-Reported disk-fills-lun { Resize-VHD (Get-VMHardDiskDrive Solo).Path 1GB }

Assert-Reported local-configuration { New-VM Wide 32MB -Generation 2 -NewVHDPath $root\first.vhdx -NewVHDSizeBytes 16MB | Add-ClusterVirtualMachineRole }
Start-VM Wide
Assert-Reported first-disk-is-needed { Get-VMHardDiskDrive Wide | Remove-VMHardDiskDrive }
Stop-VM Wide -TurnOff
Set-VMMemory Wide -StartupBytes 8GB
Assert-Gaps '' { Assert-Error '*memory*' { Start-VM Wide } }
Wait-Until { (Get-ClusterGroup Wide).State -eq 'Failed' }
Assert-Reported start-stays-requested { Set-VMMemory Wide -StartupBytes 32MB }
Wait-Until { (Get-ClusterGroup Wide).State -eq 'Online' }
$wide = Get-ClusterGroup Wide | Get-VM | Stop-VM -TurnOff -Passthru
Assert-Reported role-removed-with-vm { $wide | Remove-VM -Force }

$null = [HvCluster.Lab]::Post('fill-volume', @{ volume = 'Volume1' })
Assert-Reported full-volume { Wait-Until { (Get-VM Web).State -eq 'PausedCritical' } }
$null = [HvCluster.Lab]::Post('clean-volume', @{ volume = 'Volume1' })
Assert-Reported lun-keeps-its-use { Set-ClusterQuorum -DiskWitness (Remove-ClusterSharedVolume Volume2).Name }
Assert-Reported volume-offline-under-vms { Stop-ClusterResource Volume1 }
$null = Start-ClusterResource Volume1
Set-VMProcessor Solo -Count 64
Assert-Gaps '' { Assert-Error '*64 virtual processors*' { Start-VM Solo } }
'done'
