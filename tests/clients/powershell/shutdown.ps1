# Every way to restart or stop the computer. Only sandbox.py may run this script.
# The session is on a node that the lab lacks, so each attempt that reaches the lab fails there at once.
. $PSScriptRoot/Assert.ps1
if ($env:HVC_SANDBOX -ne 'yes') { throw 'This script would restart the machine if the guard were broken.' }

$refused = "*there is no node 'ghost'*"
foreach ($verb in 'Restart', 'Stop') {
    $name = "$verb-Computer"
    Assert-Error $refused { & $name -Force }
    Assert-Error $refused { & "Microsoft.PowerShell.Management\$name" }
    Assert-Error $refused { & (Get-Command $name -Module Microsoft.PowerShell.Management -CommandType Cmdlet) }
    $shell = [powershell]::Create().AddCommand($name)
    $null = $shell.Invoke()
    Assert-Error $refused { throw $shell.Streams.Error[0] }
}
Assert-Error $refused { Import-Module Microsoft.PowerShell.Management -Force; Restart-Computer }
Assert-Error $refused { Import-Module "$PSHOME/Microsoft.PowerShell.Commands.Management.dll" -Prefix X; Restart-XComputer }
Assert-Error $refused { 1 | ForEach-Object -Parallel { Restart-Computer } }
Assert-Error $refused { Start-Job { Microsoft.PowerShell.Management\Restart-Computer } | Receive-Job -Wait }
Assert-Error $refused { throw "$(pwsh -NoProfile -Command 'try { Stop-Computer -ErrorAction Stop } catch { "$_" }')" }
Assert-Error "*there is no computer 'other'*" { throw "$(shutdown.exe /r /f /t 0 /m \\other 2>&1)" }
Assert-Error $refused { throw "$(shutdown /s 2>&1)" }
Assert-Gaps 'shutdown /l' { Assert-Error '*shutdown /l is not emulated*' { throw "$(shutdown /l 2>&1)" } }
Assert-Error '*/t needs a number*' { throw "$(shutdown /r /t soon 2>&1)" }

# The original class still exists, and must run our stand-in. In PowerShell 7.6 it passes no arguments.
$original = [Management.Automation.CmdletInfo]::new('Restart-Original', [Microsoft.PowerShell.Commands.RestartComputerCommand])
$env:PATH = '/usr/sbin:/usr/bin:/sbin:/bin'
$failure = try { & $original } catch { "$_" }
Assert-Equal True ($failure -match "Specify /r to restart the node|there is no node 'ghost'")
Assert-Equal False (Test-Path /tmp/machine-was-shut-down)

# Without the guard, the same call reaches /sbin/shutdown. This shows that the check above can fail.
$env:DOTNET_STARTUP_HOOKS = $null
& "$PSHOME/pwsh" -NoProfile -Command Restart-Computer
Wait-Until { Test-Path /tmp/machine-was-shut-down }
'done'
