# A volume leaves the cluster with its files, and Import-VM registers its VMs in place when it returns.
. "$PSScriptRoot/Assert.ps1"
. "$PSScriptRoot/Records.ps1"

$root = 'C:\ClusterStorage\Volume2'
$id = (New-VM Payroll -MemoryStartupBytes 128MB -Path $root -NewVHDPath $root\Payroll\os.vhdx -NewVHDSizeBytes 16MB -SwitchName LAN).Id
$null = New-VM Diskless -MemoryStartupBytes 128MB -Path $root -NoVHD
Add-Record Payroll salaries
Checkpoint-VM Payroll monday
Stop-VM Payroll -TurnOff
Set-Content $root\notes.txt kept
Assert-Reported vms-leave-with-volume { Remove-ClusterSharedVolume Volume2 }
Assert-Equal 'Filer,Web' ((Get-VM).Name | Sort-Object)
Assert-Equal 'False,Volume1' @((Test-Path $root\notes.txt); (Get-ChildItem C:\ClusterStorage).Name)

$null = Add-ClusterSharedVolume Volume2
Assert-Equal 'kept' (Get-Content $root\notes.txt)
Assert-Error '*not found*' { Add-ClusterVirtualMachineRole Payroll }
$file = (Get-ChildItem $root\Payroll -Recurse -Include *.vmcx, *.xml).FullName
Assert-Reported registered-vm-is-off { Import-VM $file }
Assert-Equal "$id,monday,salaries" @((Get-VM Payroll).Id; (Get-VMSnapshot Payroll).Name; Get-Record Payroll)
Assert-Error '*same identifier*' { Import-VM $file }
Assert-Equal 'Online' (Add-ClusterVirtualMachineRole Payroll).State
Assert-Equal 'HV2' (Import-VM (Get-Configuration $root\Diskless) -ComputerName HV2).ComputerName
'done'
