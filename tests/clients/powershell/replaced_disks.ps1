# A drive holds a path, and a file outlives the cluster's record of it (small.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"
$root = 'C:\ClusterStorage\Volume1'

# Sends an operation as another operator does.
function Send-Operation([string] $Name, [hashtable] $Body) {
    $headers = @{ Authorization = "Bearer $env:HVC_TOKEN" }
    $null = Invoke-RestMethod "$env:HVC_API/$Name" -Method Post -Body (ConvertTo-Json $Body) -ContentType application/json -Headers $headers -NoProxy
}

# Checks that a VM has only the record of its backup, adds another, and turns it off.
function Assert-Restored([string] $Name) {
    Assert-Equal precious (Get-Record $Name)
    Add-Record $Name later
    Stop-VM $Name -TurnOff
}

# A backup is restored on a volume, on a host's drive and on a LUN.
Send-Operation add-vm @{ name = 'Solo'; storage = '3'; node = 'HV1'; memory = '64 MiB' }
$null = New-VM Local 64MB -Path C:\VMs -NewVHDPath C:\VMs\local.vhdx -NewVHDSizeBytes 16MB -SwitchName LAN
foreach ($name in 'Web', 'Local', 'Solo') {
    $disk = (Get-VMHardDiskDrive $name).Path
    Add-Record $name precious
    Stop-VM $name -TurnOff
    Copy-Item -LiteralPath $disk C:\$name.bak
    Assert-Restored $name
    Assert-Gaps '' { Copy-Item C:\$name.bak $disk -Force }
    Assert-Restored $name
    Remove-Item -LiteralPath $disk
    Assert-Equal "$disk,False" ((Get-VMHardDiskDrive $name).Path, (Test-Path -LiteralPath $disk))
    Assert-Error '*0x80070002*' { Start-VM $name }
    Copy-Item C:\$name.bak $disk
    Assert-Restored $name
    Move-Item C:\$name.bak $disk -Force
    Assert-Equal precious (Get-Record $name)
    Stop-VM $name -TurnOff
}

# Within a volume, a moved file is the same disk.
$disk = (Get-VMHardDiskDrive Web).Path
$id = (Get-VHD $disk).DiskIdentifier
$null = mkdir $root\away
Move-Item $disk $root\away\old.vhd
Rename-Item $root\away aside
Assert-Error '*0x80070002*' { Start-ClusterGroup Web }
$null = New-VHD $disk 16MB
Assert-Error '*exists*' { Move-Item $root\aside\old.vhd $disk }
Move-Item $root\aside\old.vhd $disk -Force
Assert-Equal "$id,False" ((Get-VHD $disk).DiskIdentifier, (Test-Path $root\aside\old.vhd))
Assert-Restored Web

# A move that the cluster refuses leaves the file where it was.
Checkpoint-VM Web
Assert-Reported disk-in-checkpoint { Move-Item $disk $root\refused.vhd }
Assert-Equal 'True,False' (Test-Path $disk, $root\refused.vhd)

# When the cluster no longer lists a VM, only the files that stood for the array's data go.
Export-VM Web $root\Exports
$exported = Get-Configuration $root\Exports
Remove-VM Web -Force
$imported = (Import-VM $exported).HardDrives.Path
$configuration = Get-Configuration C:\VMs
Send-Operation remove-vm @{ name = 'Local' }
Send-Operation remove-vm @{ name = 'Web' }
Wait-Until { -not (Test-Path $imported) }
Assert-Equal 'True,True,True' (Test-Path C:\VMs\local.vhdx, $configuration, $exported)
Assert-Reported file-lacks-guest-writes { Import-VM $configuration }
Assert-Equal precious (Get-Record Local)
Remove-Machine Local
Assert-Equal 'True,False' (Test-Path C:\VMs\local.vhdx, $configuration)
'done'
