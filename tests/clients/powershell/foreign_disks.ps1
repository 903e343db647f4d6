# Puts the VHDX files in $Folder, which another system wrote, on a volume (small.toml). The test compares their data.
param([string] $Folder)
. "$PSScriptRoot/Assert.ps1"
$root = 'C:\ClusterStorage\Volume1'

Copy-Item $Folder/*.vhdx C:\
Copy-Item C:\crashed.vhdx $root
Convert-VHD C:\crashed.vhdx $root\converted.vhd
Optimize-VHD C:\crashed.vhdx, C:\zeroed.vhdx
Copy-Item C:\crashed.vhdx $root\optimized.vhdx
Optimize-VHD C:\partial.vhdx
Assert-Error '*0x80070570*shorter than its log*' { Optimize-VHD C:\truncated.vhdx }
Add-VMHardDiskDrive Web SCSI -Path $root\crashed.vhdx
foreach ($name in 'zeroed.vhdx', 'partial.vhdx') {
    Copy-Item C:\$name $root
    Assert-Reported differencing-disk-merged { Add-VMHardDiskDrive Web SCSI -Path $root\$name }
}
'done'
