# In a lab without a shared volume, imports the export of D1 in $Folder, and exports the copy there.
param([string] $Folder)
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"

$file = Get-Item "$Folder/D1/Virtual Machines/*"
$vm = Import-VM $file -Copy -GenerateNewId | Rename-VM -NewName Twin -Passthru
Assert-Gaps '' { Resize-VHD $vm.HardDrives.Path 32MB }
Assert-Equal 33554432 (Get-VHD $vm.Id).Size
Add-Record Twin two
Export-VM Twin $Folder
Remove-Machine Twin
$null = New-VM Large 64MB -NewVHDPath large.vhdx -NewVHDSizeBytes 127GB
Start-VM Large
Remove-Machine Large

# A backup replaces the data of a disk that has its own LUN.
$disk = (Get-VM D1).HardDrives.Path
Copy-Item -LiteralPath $disk C:\backup.vhd
Add-Record D1 later
Stop-VM D1 -TurnOff
Copy-Item C:\backup.vhd $disk
Assert-Equal one (Get-Record D1)
'done'
