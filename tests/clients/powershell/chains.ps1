# A differencing disk finds its own parent and accepts no other (small.toml), as HV1. The test reads the chains in $Folder.
param([string] $Folder)
. "$PSScriptRoot/Assert.ps1"
$root = 'C:\ClusterStorage\Volume1'
$missing = '*0xC03A000D*'
$mismatch = '*0xC03A000E*'
function Get-Parent([string] $Path) { if (Test-VHD $Path) { (Get-VHD $Path).ParentPath } }

foreach ($kind in 'vhdx', 'vhd') {
    # A chain that is copied or moved as a whole uses the parent that came with it.
    $null = New-VHD C:\Old\Base\base.$kind 16MB
    $null = New-VHD C:\Old\VM\child.$kind -ParentPath C:\Old\Base\base.$kind
    Copy-Item C:\Old C:\Backup -Recurse
    Assert-Equal "C:\Backup\Base\base.$kind" (Get-Parent C:\Backup\VM\child.$kind)
    Copy-Item C:\Old\VM\child.$kind C:\alone.$kind
    Assert-Equal "C:\Old\Base\base.$kind" (Get-Parent C:\alone.$kind)
    Move-Item C:\Old $root\New
    Rename-Item $root\New Renamed
    Assert-Equal "$root\Renamed\Base\base.$kind" (Get-Parent $root\Renamed\VM\child.$kind)
    Move-Item $root\Renamed \\HV2\c$\$kind
    Assert-Equal "\\HV2\c$\$kind\Base\base.$kind" (Get-Parent \\HV2\c$\$kind\VM\child.$kind)

    Assert-Error $missing { Test-VHD C:\alone.$kind }
    Set-VHD C:\alone.$kind -ParentPath C:\Backup\Base\base.$kind
    Optimize-VHD C:\Backup\Base\base.$kind
    Assert-Equal 'True' (Test-VHD C:\alone.$kind)
    Assert-Error '*itself*' { Set-VHD C:\alone.$kind -ParentPath C:\alone.$kind -IgnoreIdMismatch }

    # A VM's disk that moves alone keeps its parent, and notices when that is replaced.
    $null = New-VM App 64MB -VHDPath C:\Backup\VM\child.$kind
    Move-VMStorage App C:\Moved
    $child = (Get-VM App).HardDrives.Path
    Assert-Equal "C:\Backup\Base\base.$kind" (Get-Parent $child)
    Remove-Item C:\Backup -Recurse
    $other = (New-VHD C:\Backup\Base\base.$kind 16MB).Path
    Assert-Error $mismatch { Start-VM App }
    Assert-Error $mismatch { Export-VM App C:\Exports }
    Assert-Error $mismatch { Set-VHD $child -ParentPath $other }
    $remedy = try { Test-VHD C:\alone.$kind } catch { "$_".Split('`')[1] }
    Invoke-Expression $remedy
    Assert-Equal $other (Get-Parent C:\alone.$kind)
    Assert-Reported disk-keeps-old-parent-data { Set-VHD $child -ParentPath $other -IgnoreIdMismatch }
    Remove-VM App -Force

    # A parent that has outgrown its child is refused until the child has grown too.
    Resize-VHD $other 32MB
    Assert-Error '*0xC03A0017*' { Test-VHD C:\alone.$kind }
    $remedy = try { Test-VHD C:\alone.$kind } catch { "$_".Split('`')[1] }
    Invoke-Expression $remedy
    Assert-Equal $other (Get-Parent C:\alone.$kind)
    Remove-Item C:\Backup -Recurse
}

# A VM that boots from a parent breaks the chain, and the parent's backup repairs it.
foreach ($parent in 'C:\booted.vhdx', "$root\booted.vhdx") {
    Copy-Item $Folder/golden.vhdx $parent
    $null = New-VHD C:\clone.vhdx -ParentPath $parent
    $null = New-VM Template 64MB -VHDPath $parent
    Assert-Equal 'True' (Test-VHD C:\clone.vhdx)
    Start-VM Template -Passthru | Stop-VM -TurnOff -Passthru | Remove-VM -Force
    Assert-Error $mismatch { Test-VHD C:\clone.vhdx }
    Copy-Item $Folder/golden.vhdx $parent
    Assert-Equal 'True' (Test-VHD C:\clone.vhdx)
    Remove-Item C:\clone.vhdx
}

$null = New-VHD $Folder/unwritten.vhdx -ParentPath $Folder/golden.vhdx

# An export is a chain of its own, and an import checks it.
$null = New-VM Clone 64MB -VHDPath (New-VHD C:\clone.vhdx -ParentPath $root\booted.vhdx).Path
Export-VM Clone $Folder
Export-VM Clone C:\Exports
Remove-VM Clone -Force
Copy-Item (New-VHD C:\other.vhdx 16MB).Path 'C:\Exports\Clone\Virtual Hard Disks\booted.vhdx'
Assert-Error $mismatch { Import-VM (Get-ChildItem C:\Exports -Recurse -Filter *.vmcx).FullName }

# Format 13 wrote these in C:\Earlier. The parent of child.vhdx is from qemu-img.
Copy-Item $Folder/Earlier C:\Earlier -Recurse
Assert-Equal 'True,True' (Test-VHD C:\Earlier\child.vhd, C:\Earlier\grandchild.vhdx)
Rename-Item C:\Earlier Later
Assert-Equal 'True,True' (Test-VHD C:\Later\child.vhd, C:\Later\grandchild.vhdx)

$null = New-VHD C:\4k.vhdx 16MB -LogicalSectorSizeBytes 4096
Assert-Equal 4096 (Convert-VHD C:\4k.vhdx C:\fixed.vhdx -VHDType Fixed -Passthru).LogicalSectorSize
Assert-Error 'InvalidParameter,*4096*' { Convert-VHD C:\4k.vhdx C:\4k.vhd -DeleteSource }
Assert-Equal 'True,False' (Test-Path C:\4k.vhdx, C:\4k.vhd)
'done'
