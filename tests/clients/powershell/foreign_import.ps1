# An export from someone else reaches no disk outside its folder, and starts no QEMU unasked (file_systems.toml), as HV1.
param([string] $Folder)
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"
$root = 'C:\ClusterStorage\Volume1'

$null = New-VM Sent 64MB -NewVHDPath $root\Old\sent.vhd -NewVHDSizeBytes 8MB
Export-VM Sent $Folder
Remove-Machine Sent
$file = Get-Configuration $Folder/Sent
$configuration = Get-Content $file -Raw | ConvertFrom-Json
$disk = "$Folder/Sent/Virtual Hard Disks/sent.vhd"
Move-Item $disk $Folder/sent.vhd

foreach ($outside in "$Folder/sent.vhd", "$root\Old\sent.vhd") {
    $configuration.devices.HardDrive0.Path = $outside
    $configuration | ConvertTo-Json -Depth 5 | Set-Content $file
    Assert-Error '*outside the VM*' { Import-VM $file -Copy }
}
$null = New-Item $disk -ItemType SymbolicLink -Target $Folder/sent.vhd
Assert-Error '*outside the VM*' { Import-VM $file -Copy }

# On the lab's drives, a configuration finds its disks at their old paths.
$null = New-Item D:\Own -ItemType Directory
Copy-Item $file D:\Own
Assert-Equal "$root\Old\sent.vhd" (Import-VM (Get-Configuration D:\Own)).HardDrives.Path
Remove-Machine Sent

$configuration.image = 'sent.raw'
$configuration | ConvertTo-Json -Depth 5 | Set-Content $file
$import = { Import-VM $file -Copy -VhdSourcePath $Folder -VhdDestinationPath $root\New }
Assert-Error '*starts QEMU*' $import
Assert-Equal 'False' (Test-Path $root\New\sent.vhd)
$env:HVC_TRUST = 1
Assert-Equal 'Sent' (& $import).Name
'done'
