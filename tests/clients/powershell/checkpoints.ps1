# Checkpoints and a full volume with the Hyper-V cmdlets (hosts.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
$Namespace = 'Microsoft.HyperV.PowerShell'

Assert-Equal 'Production' (Get-VM Solo).CheckpointType
Set-VM Solo -CheckpointType Standard
Assert-Equal '' (Get-VM | Get-VMSnapshot)
Assert-Objects VMSnapshot monday (Checkpoint-VM Solo -SnapshotName monday -Passthru)
Get-VM | Checkpoint-VM -SnapshotName tuesday
Assert-Equal 'Solo,monday,tuesday' (Get-WmiObject Msvm_ComputerSystem -Namespace root/virtualization/v2 -Filter "ElementName = 'Solo'").GetRelated('Msvm_VirtualSystemSettingData').ElementName
Assert-Equal 'monday,tuesday,tuesday' (Get-VMCheckpoint *)
Assert-Equal 'Solo,monday,Standard,True' (Get-VMSnapshot Solo tue* | ForEach-Object {
        $_.VMName, $_.ParentSnapshotName, $_.SnapshotType, ($_.CreationTime -gt (Get-Date).AddHours(-1)) })
Assert-Equal 'Running,tuesday' (Get-VM Solo | ForEach-Object { $_.State, $_.ParentCheckpointName })
Assert-Error 'ObjectNotFound,*Unable to find a snapshot*' { Get-VMSnapshot Solo friday }

$folder = Join-Path ([IO.Path]::GetTempPath()) (New-Guid)
Export-VMSnapshot -VMName Solo -Name monday -Path $folder
Assert-Equal (4MB - 65KB + 512) (Get-Item "$folder/Solo/Virtual Hard Disks/Solo.vhd").Length
Assert-Error 'ObjectExists,*' { Get-VMSnapshot Solo monday | Export-VMCheckpoint -Path $folder }
Export-VMSnapshot -VMName Web -Name tuesday -Path $folder
Assert-Equal (1GB + 512) (Get-Item "$folder/Web/Virtual Hard Disks/Web.vhd").Length
Remove-Item $folder -Recurse

# A restore brings back the settings, and starts a new branch.
Set-VM Solo -Notes later
Get-VMSnapshot Solo monday | Restore-VMCheckpoint -Confirm:$false
Assert-Equal 'monday,' (Get-VM Solo | ForEach-Object { $_.ParentCheckpointName, $_.Notes })
$taken = Checkpoint-VM Solo unnamed -Passthru
Assert-Equal $taken.Id ($taken | Rename-VMSnapshot -NewName wednesday -Passthru).Id
Assert-Equal 'tuesday,wednesday' (Get-VMSnapshot -ChildOf (Get-VMSnapshot Solo monday)).Name
Remove-VMSnapshot Solo tuesday -IncludeAllChildSnapshots
Assert-Equal 'monday,wednesday' (Get-VMSnapshot Solo).Name
Remove-VMSnapshot Solo monday -IncludeAllChildSnapshots
Assert-Equal 'Web' (Get-VMSnapshot *).VMName

# A restored VM has the state of its checkpoint.
Stop-VM Solo
Checkpoint-VM Solo off
Start-VM Solo
Restore-VMSnapshot off Solo -Confirm:$false
Assert-Equal 'Off' (Get-VM Solo).State
Start-VM Solo
Checkpoint-VM Solo on
Stop-VM Solo
Restore-VMSnapshot on Solo -Confirm:$false
Assert-Equal 'Saved' (Get-VM Solo).State
Start-VM Solo
Remove-VMSnapshot Solo

$post = @{ Method = 'Post'; ContentType = 'application/json'; Body = '{"volume": "CSV1"}'; NoProxy = $true }
if ($env:HVC_TOKEN) { $post.Headers = @{ Authorization = "Bearer $env:HVC_TOKEN" } }
$null = Invoke-RestMethod "$env:HVC_API/fill-volume" @post
Wait-Until { (Get-VM Web).State -eq 'PausedCritical' }
Assert-Equal '0' (Get-ClusterSharedVolume).SharedVolumeInfo.Partition.FreeSpace
Assert-Error '*ResumeVM *CSV1 is full*' { Resume-VM Web }
Get-VM Web | Remove-VMCheckpoint
Assert-Equal 'PausedCritical' (Get-VM Web).State # the merge has no room, so it frees nothing
$null = Invoke-RestMethod "$env:HVC_API/clean-volume" @post
Wait-Until { (Get-VM Web).State -eq 'Running' }
Resume-VM Web
'done'
