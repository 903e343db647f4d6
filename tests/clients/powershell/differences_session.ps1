# What a session or a host lacks is reported. A mistake that fails on Windows too is not.
. $PSScriptRoot/Assert.ps1

Assert-Gaps '' { [Microsoft.HyperV.PowerShell.VMState]::Off } -MayFail # its module is not loaded yet
Assert-Gaps '' {
    Import-Module FailoverClusters, Hyper-V, Microsoft.PowerShell.Utility
    Get-Cluster; Get-ClusterNode; Get-ClusterGroup | Out-String; Get-ClusterResource | Out-String; Get-VM | Out-String
    (Get-VMHardDiskDrive Web).Path; (Get-VMNetworkAdapter Web).SwitchName; (Get-Disk).Size; (Get-Service clus*).Status
    Get-WinEvent -FilterHashtable @{ LogName = 'System'; Id = 1135, 6005 } | Select-Object Id
    Get-WinEvent System -FilterXPath '*[System[EventID=6005]]'
    Get-CimInstance Win32_Service -Filter "Name = 'vmms'"
}
Assert-Equal 'Windows_NT,2' $env:OS, $env:NUMBER_OF_PROCESSORS
$system = Get-WmiObject Win32_OperatingSystem
Assert-Equal $system.Version $system.GetPropertyValue('Version')
$mistakes = { Get-ClustreNode }, { robocpy.exe }, { ./tools/reg.cmd }, { Import-Module NoSuchModule }, { [No.Such.Type] },
    { [Microsoft.HyperV.PowerShell.VMSatte] }, { $system.Rebot() }, { (Get-VM Web).Start() }, { Get-Item . -Straem x },
    { (Get-CimInstance Win32_OperatingSystem).Reboot() }, { $system.GetPropertyValue('Verison') }, { Start-VM Wbe }, { Get-VM -ComputerName HV9 }
foreach ($mistake in $mistakes) { Assert-Gaps '' $mistake -MayFail }

Assert-Gaps 'The program robocopy' { robocopy a b }
Assert-Gaps 'The program cluster' { & "$env:SystemRoot\System32\Cluster.exe" }
Assert-Gaps 'whoami /groups' { whoami /groups 2>&1 }
Assert-Gaps 'Get-ADUser' { Get-Command Get-ADUser -ErrorAction Ignore }
Assert-Gaps 'The module ActiveDirectory' { Import-Module activedirectory -ErrorAction SilentlyContinue }
Assert-Gaps 'The module MPIO' { gmo -ListAvailable MPIO }
Set-Content C:\Temp\requires.ps1 '#Requires -Modules BestPractices'
Assert-Gaps 'The module BestPractices' { & (Convert-Path C:\Temp\requires.ps1) }
Assert-Gaps 'The type wmiclass' { [wmiclass]'Win32_Process' }
Assert-Gaps 'The type Windows.Forms.Form' { New-Object Windows.Forms.Form }
Assert-Gaps 'The assembly System.Windows.Forms' { Add-Type -AssemblyName System.Windows.Forms }
Assert-Gaps 'The type System.DirectoryServices.ActiveDirectory.Domain' { [DirectoryServices.ActiveDirectory.Domain]::GetCurrentDomain() }
Assert-Gaps 'The type System.Security.Principal.NTAccount' { [Security.Principal.NTAccount]'user' }
Assert-Gaps 'The type Microsoft.Management.Infrastructure.CimInstance' { & { param([ciminstance] $Bios) } (Get-CimInstance Win32_BIOS) }
Assert-Gaps 'The method ManagementObject.Put' { $system.put() }
Assert-Gaps 'The method Win32_OperatingSystem.SetDateTime' { $system.SetDateTime('') }
Assert-Gaps 'The method ServiceController.Pause' { (Get-Service vmms).Pause() }
Assert-Gaps 'The method Dns.GetHostEntryAsync' { [Net.Dns]::GetHostEntryAsync('HV1') }
Assert-Gaps 'The method DirectoryInfo.GetAccessControl' { (Get-Item C:\Temp).GetAccessControl() }
Assert-Gaps 'New-Object -ComObject' { New-Object -ComObject WScript.Shell }
Assert-Gaps 'Get-Content -Encoding Byte' { Get-Content C:\Temp\requires.ps1 -Encoding Byte }
Assert-Gaps 'Start-Process -Verb' { Start-Process hostname -Verb RunAs }
Assert-Gaps 'Set-ExecutionPolicy' { Set-ExecutionPolicy Bypass -Scope Process }
Assert-Gaps 'The keyword workflow' { Invoke-Expression 'workflow Patch { }' }
Assert-Gaps 'Invoke-Command -VMName' { Invoke-Command -VMName Web { 1 } -Credential ([pscredential]::new('user', [securestring]::new())) }
Assert-Gaps 'The program netsh,Web' { Invoke-Command HV2 { try { netsh } catch { }; Test-Connection Web -Quiet } }
Assert-Gaps 'The module Dism' { Start-Job { Import-Module Dism -ErrorAction Ignore } | Wait-Job }

Assert-Reported linux-program { timeout /t 1 2>&1 }
Assert-Reported guest-is-no-computer { Test-Connection Web -Quiet }
foreach ($list in { Get-Process }, { Get-Service }, { Get-Service w* }, { Get-CimInstance Win32_Service }, { Get-WindowsFeature }, { Get-WinEvent -ListLog * }) {
    Assert-Reported short-list $list
}
Assert-Reported missing-events { Get-WinEvent -FilterHashtable @{ LogName = 'System'; Id = 153 } -ErrorAction SilentlyContinue }
Assert-Reported missing-events, own-messages { (Get-EventLog System -Newest 1).Message }
Assert-Reported own-messages { Get-ClusterLog -Node HV1 }
Assert-Gaps '' {
    New-EventLog Application Backup
    Write-EventLog Application Backup 7 -Message finished
    (Get-EventLog Application -Source Backup).Message
}
Assert-Reported service-stored { Stop-Service LanmanWorkstation }
Assert-Reported registry-stored { Set-ItemProperty HKLM:\SYSTEM\CurrentControlSet\Services\Netlogon Test 1 }
Assert-Reported host-setting-stored { Set-VMHost -MaximumStorageMigrations 7 }
'done'
