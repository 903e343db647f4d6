# Assertions for the scripts in this folder. A failure is reported, and the script continues.
$ErrorActionPreference = 'Stop'
$Namespace = 'Microsoft.FailoverClusters.PowerShell'

function Write-Failure([string] $Text) {
    [Console]::Error.WriteLine("line $((Get-PSCallStack)[2].ScriptLineNumber): $Text")
}

# Compares the values, joined by commas.
function Assert-Equal([string] $Expected, $Actual) {
    if (($Actual -join ',') -cne $Expected) { Write-Failure "expected '$Expected', got '$($Actual -join ',')'" }
}

# Checks that there are objects, that all have this type, and that they print as $Names.
function Assert-Objects([string] $Type, [string] $Names, $Actual) {
    $types = @($Actual | ForEach-Object { $_.GetType().FullName } | Select-Object -Unique) -join ','
    if ($types -cne "$Namespace.$Type") { Write-Failure "expected the type $Type, got '$types'" }
    if (($Actual -join ',') -notlike $Names) { Write-Failure "expected '$Names', got '$($Actual -join ',')'" }
}

# Checks that a block fails. $Pattern matches the error id, a space, and the message.
function Assert-Error([string] $Pattern, [scriptblock] $Block) {
    $found = try { $null = & $Block; 'no error' } catch { "$($_.FullyQualifiedErrorId) $_" }
    if ($found -notlike $Pattern) { Write-Failure "expected an error like '$Pattern', got '$found'" }
}

# Runs a block, whose errors are swallowed. Returns what it adds to the closing warning, and empties that warning.
function Get-Reported([scriptblock] $Block) {
    Remove-Item $env:HVC_GAPS/* -ErrorAction Ignore
    $script:LastSwallowed = try { $null = & $Block } catch { $_ }
    $lines = Get-Content $env:HVC_GAPS/* -ErrorAction Ignore
    Remove-Item $env:HVC_GAPS/* -ErrorAction Ignore
    $lines
}

# Checks that a block meets these differences of differences.toml.
function Assert-Reported([string[]] $Ids, [scriptblock] $Block) {
    $lines = @(Get-Reported $Block)
    foreach ($id in $Ids) {
        if (-not ($lines -match "\[$id\]$")) { Write-Failure "expected a report of $id, got '$lines' $LastSwallowed" }
    }
}

# Checks all that a block adds to the closing warning, without the reasons. If that is nothing, the block must succeed.
function Assert-Gaps([string] $Expected, [scriptblock] $Block, [switch] $MayFail) {
    $found = (@(Get-Reported $Block) -replace ': .*') -join ','
    $hasFailed = $LastSwallowed -and -not $Expected -and -not $MayFail
    if ($found -cne $Expected -or $hasFailed) { Write-Failure "expected the gaps '$Expected', got '$found' $LastSwallowed" }
}

function Wait-Until([scriptblock] $Condition) {
    $deadline = (Get-Date).AddSeconds(60)
    while (-not (& $Condition)) {
        if ((Get-Date) -gt $deadline) { throw "timed out waiting for $Condition" }
        Start-Sleep -Milliseconds 100
    }
}
