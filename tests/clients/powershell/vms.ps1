# A VM from New-VM to Remove-VM, with and without its role (hosts.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
$Namespace = 'Microsoft.HyperV.PowerShell'
$root = 'C:\ClusterStorage\Volume1'
function Get-Values([Parameter(ValueFromPipeline)] $Object, [Parameter(Position = 0)] [string[]] $Names) {
    process { $Names | ForEach-Object { $Object.$_ } }
}

$system = "$root\App\system.vhdx"
$vm = New-VM App 64MB -Generation 2 -Path $root -NewVHDPath $system -NewVHDSizeBytes 200GB -SwitchName LAN -BootDevice CD
Assert-Objects VirtualMachine App $vm
Assert-Equal "2,$root\App,False,Off,$(64MB)" ($vm | Get-Values Generation, Path, IsClustered, State, MemoryStartup)
Assert-Equal "$system,VHDX,Dynamic,$(200GB),False" ($vm.HardDrives | Get-VHD | Get-Values Path, VhdFormat, VhdType, Size, Attached)
Assert-Equal 'DvdDrive' (Get-VMFirmware App).BootOrder[0].Device.GetType().Name
Assert-Equal '' (Get-ClusterGroup App*)
Assert-Equal '' (Get-ClusterResource *App)
Assert-Error '*already exists*' { New-VM app }
Assert-Error 'ObjectExists,*' { New-VM Other -NewVHDPath $system -NewVHDSizeBytes 1GB }
Assert-Error 'ObjectNotFound,*not on a Cluster Shared Volume*' { New-VM Other -Path C:\ClusterStorage\Volume9 }
Assert-Error 'NotEmulated,*drive D *windows.drive*' { New-VM Other -Path D:\VMs }
Assert-Error '*cannot boot from Floppy*' { New-VM Other -Generation 2 -BootDevice Floppy }
Assert-Equal '' (Get-VM Other*)

# Each setting is read back, also by objects that were fetched before.
$memory = Get-VMMemory App
Set-VM App -Notes 'for tests' -ProcessorCount 2 -DynamicMemory -MemoryMinimumBytes 32MB -AutomaticStopAction ShutDown -CheckpointType Disabled
$memory | Set-VMMemory -MaximumBytes 1GB -Buffer 30
Assert-Equal "for tests,2,True,$(1GB),ShutDown,Disabled" ($vm | Get-Values Notes, ProcessorCount, DynamicMemoryEnabled, MemoryMaximum, AutomaticStopAction, CheckpointType)
Assert-Equal "$(32MB),30" ($memory | Get-Values Minimum, Buffer)
Assert-Error '*between the minimum and the maximum*' { Set-VMMemory App -StartupBytes 2GB }
$null = $vm | Set-VMProcessor -Count 4 -ExposeVirtualizationExtensions $true -Passthru
Assert-Equal '4,True' (Get-VMProcessor App | Get-Values Count, ExposeVirtualizationExtensions)
Assert-Error '*key protector*' { Enable-VMTPM App }
Set-VMKeyProtector App -NewLocalKeyProtector
Enable-VMTPM App
Set-VMSecurity App -EncryptStateAndVmMigrationTraffic $true
Assert-Equal 'True,True' (Get-VMSecurity App | Get-Values TpmEnabled, EncryptStateAndVmMigrationTraffic)
Disable-VMTPM App
Assert-Equal 'False' (Get-VMSecurity App).TpmEnabled
Set-VMFirmware App -FirstBootDevice (Get-VMNetworkAdapter App) -EnableSecureBoot Off
Assert-Equal 'Off,Network,Drive,Drive' (Get-VMFirmware App | ForEach-Object { $_.SecureBoot; $_.BootOrder.BootType })
Set-VMFirmware App -BootOrder ((Get-VMFirmware App).BootOrder | Where-Object BootType -eq Drive)
Assert-Equal 'Drive,Drive' (Get-VMFirmware App).BootOrder.BootType
Assert-Error '*Generation 1*' { Get-VMBios App }

$adapter = Add-VMNetworkAdapter App -Name Backup -StaticMacAddress 00-15-5D-01-02-03 -Passthru
Connect-VMNetworkAdapter App Backup LAN
Set-VMNetworkAdapter App -Name Backup -MacAddressSpoofing On
$adapter | Rename-VMNetworkAdapter -NewName Second
Assert-Equal 'Second,LAN,00155D010203,On' ($adapter | Get-Values Name, SwitchName, MacAddress, MacAddressSpoofing)
Set-VMNetworkAdapterVlan -VMName App -Access -VlanId 20
$adapter | Set-VMNetworkAdapterVlan -Trunk -NativeVlanId 1 -AllowedVlanIdList '5,7-8'
Assert-Equal 'Access,20,,Trunk,0,5,7-8' (Get-VMNetworkAdapterVlan App | Get-Values OperationMode, AccessVlanId, AllowedVlanIdListString)
Assert-Error 'InvalidParameter,*' { Set-VMNetworkAdapterVlan -VMName App -Access }
Assert-Error 'ObjectNotFound,*' { Set-VMNetworkAdapter App -Name None -DhcpGuard On }
Remove-VMNetworkAdapter App -Name Second
Assert-Equal 'Network Adapter' $vm.NetworkAdapters.Name

$data = (New-VHD $root\App\data.vhdx 1GB).Path
Assert-Error '*not an existing virtual hard disk*' { Add-VMHardDiskDrive App -Path $root\none.vhdx }
Assert-Error '*no such free location*' { Add-VMHardDiskDrive App SCSI 1 -Path $data }
Add-VMScsiController App
Get-VMScsiController App 1 | Add-VMHardDiskDrive -Path $data
Set-VMHardDiskDrive App SCSI 1 0 -ToControllerLocation 5 -MaximumIOPS 100
Assert-Equal "$data,5,100" ((Get-VMScsiController App 1).Drives | Get-Values Path, ControllerLocation, MaximumIOPS)
$iso = "$root\App\setup.iso"
$null = New-Item $iso
Set-VMDvdDrive App -Path $iso
Assert-Equal "$iso,ISO" (Get-VMDvdDrive App | Get-Values Path, DvdMediaType)
Get-VMDvdDrive App | Remove-VMDvdDrive
Assert-Equal 'None' (Add-VMDvdDrive App -Passthru).DvdMediaType

# States
Assert-Equal 'Running' (Start-VM App -Passthru).State
Assert-Equal 'The virtual machine is already in the specified state.' (Start-VM App 3>&1)
Assert-Error 'InvalidState,*' { Set-VMProcessor App -Count 1 }
Assert-Error 'InvalidState,*' { Remove-VM App -Force }
Assert-Error '*used by another process*' { Remove-Item $data }
Assert-Equal "$(2GB),True" (Resize-VHD $data 2GB -Passthru | Get-Values Size, Attached)
Assert-Equal 'Paused,Running,Saved' @((Suspend-VM App -Passthru).State, (Resume-VM App -Passthru).State, (Save-VM App -Passthru).State)
Remove-VMSavedState App
Assert-Equal 'Off' $vm.State
Assert-Reported job-has-finished { $script:job = Start-VM App -AsJob }
Assert-Equal 'Completed' ($job | Wait-Job).State
Restart-VM App -Force -Wait -For Heartbeat
Wait-VM App
Assert-Equal 'Failed' (Remove-VM App -Force -AsJob | Wait-Job).State

# The role
Assert-Equal 'App,Online' ($vm | Add-ClusterVirtualMachineRole | Get-Values Name, State)
Assert-Equal 'True' $vm.IsClustered
Assert-Error '*already*' { Add-VMToCluster App }
Assert-Equal 'Virtual Machine Configuration App' (Update-ClusterVirtualMachineConfiguration -VMId $vm.Id).Name
Remove-VMFromCluster App -RemoveResources -Force
Assert-Equal 'Running,False' ($vm | Get-Values State, IsClustered)
$vm = Move-VM App HV2 -Passthru
Assert-Equal 'HV2,Running' ($vm | Get-Values ComputerName, State)

# Files
$vm | Export-VM -Path C:\Backup
Assert-Equal 'data.vhdx,system.vhdx' (Get-ChildItem '\\HV2\c$\Backup\App\Virtual Hard Disks').Name
Assert-Error 'ObjectExists,*' { $vm | Export-VM -Path C:\Backup }
$vm | Move-VMStorage -DestinationStoragePath $root\Moved
Assert-Equal "$root\Moved\Virtual Hard Disks\data.vhdx,$root\Moved\Virtual Hard Disks\system.vhdx" ($vm.HardDrives.Path | Sort-Object)
Assert-Equal 'setup.iso' (Get-ChildItem $root\App -Recurse -File).Name
Assert-Equal 'Saved,Off' @(($vm | Stop-VM -Save -Passthru).State, ($vm | Stop-VM -TurnOff -Passthru).State)
Get-VMHardDiskDrive $vm -ControllerNumber 1 | Remove-VMHardDiskDrive
$vm | Remove-VM -Force
Assert-Equal 'data.vhdx,system.vhdx' (Get-ChildItem $root\Moved -Recurse -File).Name

# Generation 1, from a template on a local drive
$null = New-VHD C:\VMs\base.vhdx -SizeBytes 1GB
Assert-Equal "Differencing,C:\VMs\base.vhdx,$(1GB)" (New-VHD C:\VMs\old.vhdx -ParentPath c:\VMs\base.vhdx | Get-Values VhdType, ParentPath, Size)
$old = New-VM Old 64MB -VHDPath C:\VMs\old.vhdx
Set-VMBios Old -EnableNumLock -StartupOrder IDE, CD, Floppy, LegacyNetworkAdapter
Assert-Equal 'True,IDE,CD,Floppy,LegacyNetworkAdapter' (Get-VMBios Old | Get-Values NumLockEnabled, StartupOrder)
Assert-Equal 'HardDiskDrive,DvdDrive' (Get-VMIdeController Old).Drives.ForEach{ $_.GetType().Name }
Assert-Equal 'False' $old.NetworkAdapters.Connected
Assert-Error '*old.vhdx*' { Add-ClusterVirtualMachineRole Old }
Remove-Item C:\VMs\base.vhdx
Assert-Error '*base.vhdx*' { Test-VHD C:\VMs\old.vhdx }
Assert-Error '*base.vhdx*' { Start-VM Old }
Remove-VM Old -Force

# A host's settings
Set-VMHost -ComputerName HV3 -VirtualMachinePath $root\App -VirtualMachineMigrationAuthenticationType Kerberos -ResourceMeteringSaveInterval 2:00
Assert-Equal 'False,True' @((Disable-VMMigration HV3 -Passthru), (Enable-VMMigration HV3 -Passthru)).VirtualMachineMigrationEnabled
Assert-Equal 'Kerberos,02:00:00,CredSSP,01:00:00' (Get-VMHost HV3, HV1 | Get-Values VirtualMachineMigrationAuthenticationType, ResourceMeteringSaveInterval)
Assert-Equal "$root\App" (New-VM Default -ComputerName HV3).Path
Remove-VM Default -ComputerName HV3 -Force
Remove-Item $root\App, $root\Moved, C:\VMs, \\HV2\c$\Backup -Recurse
'done'
