# A path is available exactly when its drive, volume or share is (file_systems.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"

# Each block uses the folder $args[0], and returns 'x' if that works.
$uses = [ordered]@{
    content = { Set-Content "$args\a.txt" x; 'x' }
    read = { Get-Content "$args\A.TXT" }
    redirect = { 'x' > "$args\b.txt"; 'x' }
    literal = { 'y' | Out-File -LiteralPath "$args\b.txt" -Append; 'x' }
    tee = { 'x' | Tee-Object "$args\c.txt" }
    export = { @{ a = 'x' } | Export-Csv "$args\d.csv"; 'x' }
    import = { (Import-Csv -LiteralPath "$args\d.csv").a }
    search = { (Select-String x "$args\b.txt").Line }
    list = { if (Get-ChildItem "$args") { 'x' } }
    test = { if (Test-Path "$args\c.txt") { 'x' } }
    folder = { $null = New-Item "$args\e\f" -ItemType Directory -Force; 'x' }
    copy = { Copy-Item "$args\a.txt" C:\Temp; 'x' }
    write = { [IO.File]::WriteAllText("$args\g.txt", 'x'); 'x' }
    stream = { (New-Object IO.StreamWriter "$args\h.txt").Close(); 'x' }
    exists = { if ([IO.File]::Exists("$args\h.txt")) { 'x' } }
    cast = { if (([IO.FileInfo]"$args\H.txt").Exists) { 'x' } }
    parameter = { & { param([IO.DirectoryInfo] $Folder) if ($Folder.GetFiles()) { 'x' } } "$args" }
}
$all = $uses.Keys -join ','
function Get-Working([string] $Folder) { $uses.Keys | Where-Object { try { (& $uses[$_] $Folder) -eq 'x' } catch { $false } } }
$one, $two = 'C:\ClusterStorage\Volume1', 'C:\ClusterStorage\Volume2'
$onHV2 = '\\HV2\d$', '\\hv2\E$', '\\HV2\admin$', '\\HV2\images', '\\HV2\ClusterStorage$\Volume1'
Invoke-Command HV2 { 'theirs' > D:\note.txt }
Assert-Equal '' (Get-Reported {
    foreach ($folder in $one, $two, 'D:', '\\NAS.lab.test\Backup', '\\Filer\docs', '\\arbiter\quorum' + $onHV2) {
        Assert-Equal "$folder,$all" @($folder; Get-Working $folder)
    }
})
Assert-Equal 'False,theirs' @(Test-Path D:\note.txt; Get-Content \\HV2\d$\note.txt)
Assert-Equal 'D:\a.txt,\\HV2\d$\a.txt,\\nas\backup\a.txt' (Get-Item d:\A.txt, \\HV2\D$\a.txt, \\nas\backup\a.txt).FullName
Assert-Equal 'x' (Invoke-Command HV2 { Get-Content \\nas\backup\a.txt })
Assert-Gaps '' {
    Compress-Archive $one\a.txt \\nas\backup\a.zip
    Expand-Archive \\nas\backup\a.zip \\nas\backup\unpacked
    Compress-Archive \\nas\backup\unpacked D:\all.zip
    Compress-Archive \\nas\backup\unpacked\*, $one\e D:\all.zip -Update
    Expand-Archive D:\all.zip $two\zip
    Assert-Equal 'x,x,True' @(Get-Content $two\zip\unpacked\a.txt, $two\zip\a.txt; Test-Path $two\zip\e\f)
}
Push-Location \\nas\backup\e
'x' > relative.txt
Assert-Equal '\\nas\backup\e,x' @($PWD.Path; Get-Content \\nas\backup\e\relative.txt)
Pop-Location
$null = Start-Transcript \\nas\backup\log.txt; $null = Stop-Transcript
Assert-Equal 'True' (Test-Path \\nas\backup\log.txt)
Assert-Equal '' (Get-Reported { New-PSDrive Z FileSystem \\Filer\docs -Scope Global })
Assert-Equal 'x' (Get-Content Z:\a.txt)

Assert-Equal "Data,$(500GB),$(200GB)" (Get-Volume -DriveLetter D | ForEach-Object { $_.FileSystemLabel, $_.Size, $_.SizeRemaining })
Assert-Equal 'C:,D:,C:,D:,E:' (Get-CimInstance Win32_LogicalDisk -ComputerName HV1, HV2).DeviceID
Assert-Equal "$(200GB),D:\,False" @((Get-PSDrive D).Free; (Get-SmbShare D$).Path; (Get-Partition -DriveLetter D | Get-Disk).IsBoot)

# What the lab lacks is reported when it is used, but not when it is only named.
Assert-Equal '' (Get-Reported {
    Assert-Equal '\\other\share\a\b,\\other\share\a,\\other\share,\\other\c$\a,\\other\share\a,b' @(
        Join-Path \\other\share a b; Join-Path \\other\share\ \a; Join-Path \\other share; Join-Path \\other\c$ a
        Split-Path \\other\share\a\b; Split-Path \\other\share\a\b -Leaf)
})
Assert-Equal '' $LastSwallowed
Assert-Equal 'True' ("$(Get-Reported { 'x' > \\other\share\a.txt })" -like '*\\other\share*windows.share*')
Assert-Equal 'True' ("$(Get-Reported { Set-Content E:\a.txt x })" -like '*drive E:*windows.drive*')
Assert-Equal '' (Get-Working C:\ClusterStorage\Volume9)
Assert-Reported path-unknown-to-dotnet { [IO.StreamReader]::new('D:\a.txt') }
Assert-Reported path-unknown-to-dotnet { [IO.FileInfo]::new('D:\a.txt').Exists }
Assert-Reported drive-never-fills { New-VHD D:\fixed.vhd -Fixed -SizeBytes 201GB; Remove-Item D:\fixed.vhd }
Assert-Gaps '' { New-VHD D:\dynamic.vhdx -SizeBytes 201GB }
Assert-Error '*syntax is incorrect*' { New-Item 'D:\why?.txt' }
Assert-Error '*syntax is incorrect*' { 'x' | Out-File -LiteralPath 'D:\all*.txt' }
Assert-Equal 'y' @('y' > D:\g.*; Get-Content D:\g.txt)
Assert-Error '*used by another process*' { 'x' > $one\Web\Web.vhd }
Assert-Error '*used by another process*' { [IO.File]::Delete("$one\Web\Web.vhd") }

$folder = Get-Item $two
$streams = $one, $two | ForEach-Object { [IO.File]::AppendText("$_\log.txt") }
Assert-Gaps "$two\log.txt" { Stop-ClusterResource Volume2; $streams.Close() }
Assert-Equal 'False' $folder.Exists
Assert-Equal '' (Get-Working $two)
Assert-Equal "Volume1,Volume1,$one\a.txt" @((Get-ChildItem C:\ClusterStorage).Name; (Get-Item C:\ClusterStorage\*).Name; (Get-ChildItem C:\ClusterStorage a.txt -Recurse).FullName)
Assert-Equal "False,$two\a" @([IO.Directory]::Exists($two); Join-Path $two a)
$null = Start-ClusterResource Volume2
Assert-Equal "x,$all" @(Get-Content $two\g.txt; Get-Working $two)

Stop-VM Filer
Assert-Equal '' @(Get-Working \\Filer\docs; Get-Working Z:)
Start-VM Filer
$null = Stop-HvcProcess witness
Assert-Equal '' (Get-Working \\arbiter\quorum)
$null = Start-HvcProcess witness

Push-Location $one
$null = Stop-HvcProcess san
Assert-Equal '' (Get-Working $one)
Assert-Error '*not ready*array is dead*' { 'x' > relative.txt }
Pop-Location
Assert-Equal "$all,$all" @(Get-Working D:; Get-Working \\nas\backup)
$null = Start-HvcProcess san
Wait-Until { Test-Path $one\a.txt }

$stream = New-Object IO.StreamWriter \\HV2\d$\log.txt
Assert-Reported open-file-outlives-storage {
    Start-Job { Stop-HvcProcess HV2 } | Wait-Job # this session does not see the action
    Wait-Until { Get-Content $env:HVC_GAPS/* -ErrorAction Ignore }
}
$stream.Close()
foreach ($folder in $onHV2) { Assert-Equal $folder @($folder; Get-Working $folder) }
'done'
