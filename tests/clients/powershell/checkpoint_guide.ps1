# The life of a checkpoint, from choosing its type to importing it as a VM (file_systems.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"

$null = New-VM Till 64MB -SwitchName LAN -NewVHDPath till.vhdx -NewVHDSizeBytes 1GB
Add-Record Till before
foreach ($type in 'Standard', 'Production', 'ProductionOnly') {
    Set-VM -Name Till -CheckpointType $type
    Checkpoint-VM -Name Till
    $name = (Get-VMCheckpoint -VMName Till).Name
    Add-Record Till after
    Restore-VMCheckpoint -Name $name -VMName Till -Confirm:$false
    Assert-Equal "$($type -eq 'Standard' ? 'Running' : 'Off'),before" @((Get-VM Till).State; Get-Record Till)
    Rename-VMCheckpoint -VMName Till -Name $name -NewName good
    if ($type -ne 'ProductionOnly') { Remove-VMCheckpoint -VMName Till -Name good }
}
Add-Record Till after
Assert-Equal '' (Get-Reported { Export-VMCheckpoint -VMName Till -Name good -Path D:\Good })
Assert-Reported checkpoint-export-settings { Set-VM Till -Notes changed; Export-VMCheckpoint -VMName Till -Name good -Path D:\Changed }
Assert-Reported export-without-checkpoints { Export-VM Till D:\Whole }
Remove-Machine Till

$null = Import-VM (Get-Configuration D:\Good\Till)
Assert-Equal 'before' (Get-Record Till)
Remove-Machine Till
Assert-Reported export-without-checkpoints { Import-VM (Get-Configuration D:\Whole\Till) }
Assert-Equal 'before,after' (Get-Record Till)
Remove-Machine Till
'done'
