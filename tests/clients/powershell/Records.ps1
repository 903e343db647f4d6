# Writes and reads the records of the lab's guest, as its clients do.
function Get-Api([string] $Path) {
    (Invoke-RestMethod "$env:HVC_API/$Path" -NoProxy -Headers @{ Authorization = "Bearer $env:HVC_TOKEN" })
}

# Starts a VM, and returns its URL once it replies.
function Start-Guest([string] $Name) {
    Start-VM $Name -WarningAction Ignore
    Wait-Until {
        $script:GuestUrl = "http://$(((Get-Api cluster).groups | Where-Object name -eq $Name).address)"
        try { Invoke-WebRequest $GuestUrl/records -NoProxy -TimeoutSec 5 } catch { $false }
    }
    $GuestUrl
}

function Add-Record([string] $Name, [string] $Text) { $null = Invoke-RestMethod "$(Start-Guest $Name)/append" -Method Post -Body $Text -NoProxy }

function Get-Record([string] $Name) { ((Invoke-RestMethod "$(Start-Guest $Name)/records" -NoProxy) | Where-Object kind -eq data).payload }

function Get-Configuration([string] $Folder) { (Get-ChildItem $Folder -Recurse -Filter *.vmcx).FullName }

function Remove-Machine([string] $Name) { Stop-VM $Name -TurnOff -Passthru -WarningAction Ignore | Remove-VM -Force }
