# VMs are exported, imported and renamed with their acknowledged records (file_systems.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"
$root = 'C:\ClusterStorage\Volume1'
function Get-Hardware($VM) {
    $VM.Generation, $VM.MemoryStartup, $VM.ProcessorCount, $VM.Notes, $VM.DVDDrives.ControllerLocation, "$($VM.HardDrives.ControllerLocation)",
    "$($VM.NetworkAdapters.SwitchName)", "$($VM.NetworkAdapters.VlanSetting.AccessVlanId)", "$((Get-VMFirmware $VM).BootOrder.Device.Name)" -join '/'
}

# The second disk is a copy of Web's, so that it has records too.
Add-Record Web second
Copy-Item $root\Web\Web.vhd D:\web.vhd
Convert-VHD D:\web.vhd $root\Shop\data.vhdx -VHDType Dynamic
$vm = New-VM Shop 64MB -Generation 2 -Path $root -SwitchName LAN -NewVHDPath $root\Shop\system.vhdx -NewVHDSizeBytes 40GB
Add-VMHardDiskDrive Shop -Path $root\Shop\data.vhdx -ControllerLocation 7
Set-VMFirmware Shop -FirstBootDevice (Add-VMDvdDrive Shop -Passthru)
Add-VMNetworkAdapter Shop -Name Spare -Passthru | Set-VMNetworkAdapterVlan -Access -VlanId 20
Set-VM Shop -ProcessorCount 2 -Notes tills
$id, $hardware = $vm.Id, (Get-Hardware $vm)
Add-Record Shop one
Assert-Equal '' (Get-Reported { Export-VM -Name Shop -Path \\nas\backup })
Add-Record Shop late
$file = Get-Configuration \\nas\backup\Shop
Assert-Error 'ObjectExists,*same identifier*' { Import-VM -Path $file }

# A copy with a new id, in the host's default folders
Assert-Reported imported-under-other-name { $script:copy = Import-VM -Path $file -Copy -GenerateNewId }
$alias, $copyId = (Get-VM 'Shop (2)'), $copy.Id
Rename-VM $copy Trial
Assert-Equal "Trial,Trial,$copyId,False,Off,$hardware" @($copy.Name; $alias.Name; (Get-VM Trial).Id; $copyId -eq $id; $copy.State; Get-Hardware $copy)
Assert-Equal "$((Get-VMHost).VirtualHardDiskPath)\system.vhdx" $copy.HardDrives[0].Path
Assert-Equal 'one' (Get-Record Trial)
Assert-Error 'ObjectExists,*system.vhdx*' { Import-VM -Path $file -Copy -GenerateNewId }
Remove-Machine Trial

# A restore to a local drive, after the VM and its files are lost
Remove-Machine Shop
Remove-Item $root\Shop -Recurse
Assert-Equal 'False' (Test-Path $root\Shop)
Assert-Equal '' (Get-Reported { $script:vm = Import-VM -Path $file -Copy -VhdDestinationPath 'D:\My VMs\Shop' -VirtualMachinePath 'D:\My VMs\Shop' })
Assert-Equal "$id,D:\My VMs\Shop,$hardware" @($vm.Id; $vm.Path; Get-Hardware $vm)
Add-Record Shop two
Assert-Error '*local disk*' { Add-ClusterVirtualMachineRole Shop }

# A plain copy of the VM's folder is registered in place on another host.
Stop-VM Shop
Copy-Item 'D:\My VMs\Shop' \\HV2\e$\Moved -Recurse
Remove-Machine Shop
$vm = Import-VM -Path "E:\Moved\Virtual Machines\$id.vmcx" -ComputerName HV2
Assert-Equal "$id,E:\Moved\system.vhdx,E:\Moved\data.vhdx" @($vm.Id; $vm.HardDrives.Path)
$vm = Move-VM $vm HV1 -IncludeStorage -DestinationStoragePath $root\Shop -Passthru
$null = Add-ClusterVirtualMachineRole Shop
Assert-Reported saved-for-rename, role-renamed-with-vm { Start-VM Shop; Set-VM Shop -NewVMName Store }
Assert-Equal "Running,$id,one,two" @($vm.State; (Get-VM Store).Id; Get-Record Store)
Assert-Error 'NotEmulated,*second VM*' { Rename-VM Store Web }
Remove-Machine Store

# The files that a removed VM leaves have its data.
foreach ($disk in @{ 'D:\My VMs\Shop\system.vhdx' = 'one,two'; "$root\Shop\Virtual Hard Disks\data.vhdx" = 'second' }.GetEnumerator()) {
    New-VM Reader 64MB -SwitchName LAN | Add-VMHardDiskDrive -Path $disk.Key
    Assert-Equal $disk.Value (Get-Record Reader)
    Remove-Machine Reader
}

# An incomplete export is refused, and a copied one runs in place on a volume.
Copy-Item \\nas\backup\Shop $root\Copied -Recurse
$file = Get-Configuration $root\Copied
Move-Item "$root\Copied\Virtual Hard Disks\data.vhdx" D:\
Assert-Equal '40010' (Compare-VM -Path $file).Incompatibilities.MessageId
Assert-Error '*data.vhdx*' { Import-VM $file }
Assert-Error '*damaged*' { Import-VM D:\data.vhdx }
Move-Item D:\data.vhdx "$root\Copied\Virtual Hard Disks"
Assert-Equal "$root\Copied,one" @((Compare-VM -Path $file | Import-VM).Path; Get-Record Shop)
Assert-Reported export-incomplete { Save-VM Shop; Export-VM Shop D:\Saved }
Assert-Reported vm-outlives-share { Stop-VM Shop -TurnOff; Move-VMStorage Shop \\nas\backup\Live; Start-VM Shop }
Remove-Machine Shop

# A differencing disk is exported with its parent.
$null = New-VM Child 64MB -SwitchName LAN -VHDPath (New-VHD D:\child.vhd -ParentPath D:\web.vhd).Path
Add-Record Child own
Export-VM Child D:\Exports
Remove-Machine Child
Remove-Item D:\child.vhd, D:\web.vhd
$vm = Import-VM (Get-Configuration D:\Exports\Child)
Assert-Equal 'D:\Exports\Child\Virtual Hard Disks\web.vhd,second,own' @((Get-VHD $vm.Id).ParentPath; Get-Record Child)
Assert-Reported moved-disk-dynamic { Stop-VM Child; Move-VMStorage Child $root\Child }
Remove-Machine Child

$null = New-VHD $root\empty.vhdx 127GB; $null = New-VHD $root\fixed.vhdx 40MB -Fixed
foreach ($disk in Get-Api objects/vhd) { Assert-Equal "$($disk.path),$($disk.file_size),$($disk.file_size)" @($disk.path; (Get-VHD $disk.path).FileSize; (Get-ChildItem $disk.path).Length) }
'done'
