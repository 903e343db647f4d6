# Disk files on a shared volume are disks of the cluster (hosts.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
$root = 'C:\ClusterStorage\Volume1'
function Get-Free { (Get-ClusterSharedVolume CSV1).SharedVolumeInfo.Partition.FreeSpace }
function Get-Data([string] $Path) {
    Convert-VHD $Path C:\Temp\flat.vhd -VHDType Fixed
    $bytes = [IO.File]::ReadAllBytes((Get-Item C:\Temp\flat.vhd).PSPath -replace '.*::')
    Remove-Item C:\Temp\flat.vhd
    [Convert]::ToHexString([Security.Cryptography.SHA256]::HashData([IO.MemoryStream]::new($bytes, 0, 3MB)))
}

# A volume cannot leave with the data disk of a running VM.
$volume = Get-ClusterAvailableDisk | Add-ClusterDisk | Add-ClusterSharedVolume
$data = (New-VHD C:\ClusterStorage\Volume2\data.vhdx -SizeBytes 10GB -BlockSizeBytes 1MB).Path
Add-VMHardDiskDrive Web -ControllerType SCSI -Path $data
Assert-Error '*in use*' { $volume | Remove-ClusterSharedVolume }
Assert-Error '*Web*' { Add-VMHardDiskDrive Solo -ControllerType SCSI -Path $data }
Assert-Equal "$(20GB),$(1MB),True" (Resize-VHD $data 20GB -Passthru | ForEach-Object { $_.Size, $_.BlockSize, $_.Attached })
Get-VMHardDiskDrive Web -ControllerType SCSI | Remove-VMHardDiskDrive
Remove-Item $data -WhatIf
Assert-Equal 'True' (Test-Path $data)
Remove-Item $data
$null = $volume | Remove-ClusterSharedVolume

# A copy has the data of its template and takes space. It outlives its VM, and can be renamed.
$free = Get-Free
Copy-Item -LiteralPath (Get-VM Solo).HardDrives.Path -Destination C:\Temp\template.vhd
Copy-Item C:\Temp\template.vhd $root\clone.vhd
Assert-Equal 'True' ((Get-Free) -lt $free - 3MB)
$template = Get-Data C:\Temp\template.vhd
Assert-Equal $template (Get-Data $root\clone.vhd)
New-VM Clone 64MB -VHDPath $root\clone.vhd | Start-VM -Passthru | Stop-VM -Passthru | Checkpoint-VM
$written = Get-Data $root\clone.vhd
Assert-Equal 'False' ($written -eq $template)
Remove-VM Clone -Force
Rename-Item $root\clone.vhd kept.vhd
Assert-Equal $written (Get-Data $root\kept.vhd)

# A differencing disk gets its parent's data when it is attached.
$null = New-VHD $root\child.vhd -ParentPath $root\kept.vhd
New-VM Child 64MB -VHDPath $root\child.vhd | Remove-VM -Force
Assert-Equal $written (Get-Data $root\child.vhd)
Remove-Item $root\kept.vhd, $root\child.vhd, C:\Temp\template.vhd
Assert-Equal $free (Get-Free)
'done'
