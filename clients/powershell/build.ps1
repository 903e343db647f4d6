# Compiles the C# files of each module in $Root to <module>/<module>.dll. A module can use the modules before it.
param([string] $Root, [string] $Modules)

$ErrorActionPreference = 'Stop'
$references = @((Get-ChildItem "$PSHOME/ref" -Filter *.dll).FullName) + [psobject].Assembly.Location + "$PSHOME/Microsoft.PowerShell.Commands.Management.dll"
foreach ($module in $Modules.Split(',')) {
    foreach ($script in Get-ChildItem -LiteralPath "$Root/$module" -Filter *.cs.ps1) {
        & $script.FullName | Set-Content -LiteralPath ($script.FullName -replace 'cs\.ps1$', 'Generated.cs')
    }
    $sources = (Get-ChildItem -LiteralPath "$Root/$module" -Filter *.cs).FullName
    $assembly = "$Root/$module/$module.dll"
    Add-Type -LiteralPath $sources -ReferencedAssemblies $references -OutputAssembly $assembly
    $references += $assembly
}
