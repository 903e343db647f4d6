# Pipelines, types and parameters that Microsoft's reference documents. It runs on HV1 of hosts.toml.
. $PSScriptRoot/Assert.ps1

# Objects of Hyper-V carry their host through a pipeline.
$vm = New-VM Piped -ComputerName HV2 -NewVHDPath C:\ClusterStorage\Volume1\piped.vhdx -NewVHDSizeBytes 8MB
$vm | Get-VMHardDiskDrive | Set-VMHardDiskDrive -MaximumIOPS 300
Assert-Equal 300 $vm.HardDrives.MaximumIOPS
Assert-Equal HV2 (Get-VMHost HV2 | Set-VMHost -NumaSpanningEnabled $true -Passthru).Name
Assert-Equal Web (Get-ClusterResource 'Virtual Machine Configuration Web' | Get-VM).Name
Assert-Gaps '' { $vm | Get-VMSecurity | Out-String }
Assert-Error '*mounted read-only*' { Optimize-VHD C:\ClusterStorage\Volume1\piped.vhdx -Mode Retrim }
$checkpoints = 'Old', 'New' | ForEach-Object { $vm | Checkpoint-VM -SnapshotName $_ -Passthru }
Assert-Equal 'Old,New' ($checkpoints + $vm | ForEach-Object { Get-VMSnapshot -ParentOf $_ }).Name
$vm | Remove-VM -Force
Remove-Item C:\ClusterStorage\Volume1\piped.vhdx

# CIM
$sessions = @(New-CimSession; New-CimSession HV2; New-CimSession HV2 -SessionOption (New-CimSessionOption Dcom))
Assert-Equal 'DCOM,WSMAN,DCOM' $sessions.Protocol
Assert-Gaps 'New-CimSession -Port' { New-CimSession HV2 -Port 7 }
Assert-Equal True ((Get-CimInstance Win32_BIOS).PSTypeNames -contains 'Microsoft.Management.Infrastructure.CimInstance')
Assert-Gaps 'Get-PhysicalDisk -StoragePool' { Get-StoragePool | Get-PhysicalDisk }
Assert-Gaps 'IPv6' { Get-NetIPAddress -AddressFamily IPv6 }
Assert-Gaps 'The property MSFT_NetAdapter.InterfaceName' { Get-NetAdapter | Format-Table -View Name }

# A property that only Windows has is reported, and is not just $null.
Assert-Gaps 'The property DnsRecord.TTL' { (Resolve-DnsName HV2).TTL }
Assert-Gaps 'The property TestNetConnectionResult.SourceAddress' { (Test-NetConnection HV2).SourceAddress }
Assert-Gaps 'Event logs,The property EventLog.MaximumKilobytes' { (Get-EventLog -List)[0].MaximumKilobytes }
Assert-Gaps 'The property BasicFeatureObject.RestartRequired' { (Get-WindowsOptionalFeature -Online -FeatureName MultipathIo).RestartRequired }

Assert-Equal 'C:\' (Get-PSDrive C).Root
Assert-Equal False (Test-NetConnection -InformationLevel Quiet 3>$null)
Assert-Reported no-other-computers { Test-Connection mail.example.org -Quiet }
Assert-Reported feature-listed { Install-WindowsFeature DHCP -WhatIf }
Assert-Equal BITS (Get-Service -DisplayName Back* -Exclude 'Backup Agent').Name
Assert-Gaps 'Pausing a service' { Set-Service Agent -Status Paused }

# Remoting
Assert-Equal '00:00:09,True' (New-PSSessionOption -OpenTimeout 9000 -NoCompression | ForEach-Object { $_.OpenTimeout; $_.NoCompression })
Assert-Gaps 'Invoke-Command -InDisconnectedSession' { Invoke-Command HV2 { 1 } -InDisconnectedSession }
Assert-Gaps 'Start-Job -RunAs32' { Start-Job { 1 } -RunAs32 }
Assert-Gaps 'New-PSSession -ConnectionUri' { New-PSSession -ConnectionUri http://HV2:5985 }
Assert-Gaps 'New-PSSession -Port' { New-PSSession HV2 -Port 7 }
$second = Get-PSSession | New-PSSession
Invoke-Command $second { Set-Content note.txt $env:COMPUTERNAME }
Assert-Equal HV2 (Get-Content '\\HV2\c$\Users\Administrator\Documents\note.txt')
Assert-Equal HV2 (Invoke-Command $second { Get-CimInstance Win32_ComputerSystem }).Name
Get-PSSession | Remove-PSSession
'done'
