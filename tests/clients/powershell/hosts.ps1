# The Hyper-V, CIM, Storage and Windows commands on a healthy lab (hosts.toml), as HV1.
. "$PSScriptRoot/Assert.ps1"
$Namespace = 'Microsoft.HyperV.PowerShell'
function Get-Heading { ($input | Out-String -Width 250).Trim().Split("`n")[0] -replace '\e\[[0-9;]*m' -replace '\s+', ' ' -replace ' $' }

# Hyper-V
Assert-Objects VirtualMachine 'Solo,Web' (Get-VM)
Assert-Equal 'SQL [1],Solo,Web' (Get-VM -ComputerName (Get-ClusterNode | Sort-Object Name -Descending))
Assert-Equal 'SQL [1]' (Get-VM 'SQL [1]' -ComputerName hv2.contoso.com)
Assert-Equal 'Name State CPUUsage(%) MemoryAssigned(M) Uptime Status Version' (Get-VM | Get-Heading)
$vm = Get-VM W*
Assert-Equal 'Running,2,OkApplicationsHealthy,2147483648,4,True,HV1' @($vm.State, [int]$vm.State, $vm.Heartbeat,
    $vm.MemoryAssigned, $vm.ProcessorCount, $vm.IsClustered, $vm.ComputerName)
Assert-Equal 'True,True' @(($vm.Uptime -gt 0), ($vm.VMId -is [guid]))
Assert-Equal 'Web,Web,Web' @((Get-VM -Id $vm.Id), ('Web' | Get-VM), ($vm | Get-ClusterGroup))
Assert-Equal 'HV2' (Get-ClusterGroup SQL* | Get-VM).ComputerName
Assert-Equal $vm.Id (Get-ClusterResource 'Virtual Machine Web' | Get-ClusterParameter VmID).Value
Assert-Error 'InvalidParameter,Microsoft.HyperV.PowerShell.Commands.GetVM *unable to find a virtual machine with name*' { Get-VM 'SQL' }
Assert-Error 'ObjectNotFound,*GetVM *' { Get-VM -Id (New-Guid) }
Assert-Error '*GetVM The RPC server is unavailable*' { Get-VM -ComputerName nowhere }
Assert-Error '*not emulated*' { $vm.NumaAligned }
Assert-Error 'NotEmulated*' { Set-VMMemory Web -StartupBytes 1GB }
Assert-Objects VMHost 'HV1,HV2' ('HV1', 'HV2' | Get-VMHost)
Assert-Equal '68719476736,16' @((Get-VMHost).MemoryCapacity, (Get-VMHost).LogicalProcessorCount)
$path = 'C:\ClusterStorage\Volume1\Web\Web.vhd'
Assert-Objects HardDiskDrive 'Hard Drive*' ($vm | Get-VMHardDiskDrive)
Assert-Equal '' (Get-VMHardDiskDrive Web -ControllerType SCSI)
Assert-Equal "$path,$path,$path" @((Get-VHD -VMId $vm.Id).Path, ($vm.HardDrives | Get-VHD).Path, ($path | Get-VHD -ComputerName HV3).Path)
Assert-Equal '1073741824,Fixed,VHD,True' (Get-VHD $path | ForEach-Object { $_.Size, $_.VhdType, $_.VhdFormat, $_.Attached })
Assert-Equal (4MB - 65KB) (Get-VM Solo | Select-Object VMId | Get-VHD).Size
Assert-Error 'InvalidParameter*not an existing virtual hard disk*' { Get-VHD C:\none.vhd }
Assert-Equal '2147483648,4,False' @((Get-VMMemory Web).Startup, (Get-VMProcessor -VM $vm).Count, (Get-VMSecurity $vm).Shielded)
Assert-Objects VMNetworkAdapter 'Network Adapter,Network Adapter' (Get-VMNetworkAdapter -All)
Assert-Equal 'LAN,Untagged' @((Get-VMNetworkAdapter Web).SwitchName, (Get-VMNetworkAdapter Web | Get-VMNetworkAdapterVlan).OperationMode)
Assert-Objects VMSwitch LAN (Get-VMSwitch -SwitchType External)
Assert-Equal '' @(Get-VMReplication; Get-VMConnectAccess Web; Get-VMFibreChannelHba Web; ($vm | Get-VMDvdDrive).Path)
Assert-Equal 0 @(Get-VMAssignableDevice Web; Get-VMGpuPartitionAdapter Web).Count
Assert-Error '*Replication is not enabled*' { Get-VMReplication Web }
Assert-Error '*Generation 2*' { Get-VMFirmware Web }
Assert-Equal 'OK' (Get-VMIntegrationService Web Heartbeat).PrimaryStatusDescription
$guest = Get-VMIntegrationService Web Guest*
$guest | Enable-VMIntegrationService -WhatIf
Assert-Equal 'False' (Get-VMIntegrationService Web Guest*).Enabled
Assert-Equal 'True' ($guest | Enable-VMIntegrationService -Passthru).Enabled
$vm | Disable-VMIntegrationService -Name 'Guest Service Interface'
Assert-Equal 'False' (Get-VMIntegrationService Web Guest*).Enabled
Assert-Error 'NotEmulated*' { Disable-VMIntegrationService Heartbeat Web }

# CIM and WMI
$cluster = @{ Namespace = 'root\MSCluster' }
$os = Get-CimInstance Win32_OperatingSystem
Assert-Equal '10.0.20348,67108864,60686336,True' @($os.Version, $os.TotalVisibleMemorySize, $os.FreePhysicalMemory, ($os.LastBootUpTime -lt (Get-Date)))
Assert-Equal 'Microsoft.Management.Infrastructure.CimInstance#root/cimv2/Win32_OperatingSystem' $os.PSTypeNames[0]
Assert-Equal 'Win32_OperatingSystem,root/cimv2:Win32_OperatingSystem' $os.CimClass.CimClassName, $os.CimClass
Assert-Error '*CimClass.CimClassProperties is not emulated*' { $os.CimClass.CimClassProperties }
Assert-Error '*CimInstance.CimInstanceProperties is not emulated*' { $os.CimInstanceProperties }
$wmi = gwmi Win32_OperatingSystem
Assert-Error '*ManagementObject.Properties is not emulated*' { $wmi.Properties }
Assert-Equal $os.LastBootUpTime.Ticks $wmi.ConvertToDateTime($wmi.LastBootUpTime).Ticks
Assert-Equal 'HV2,HV3' (Get-CimInstance @cluster MSCluster_Node -Filter "State = 0 AND NOT Name LIKE '%1'").Name
Assert-Equal 'CSV1' (Get-WmiObject @cluster -ComputerName Hosts -Query 'select Name from MSCluster_Resource where IsClusterSharedVolume = TRUE').Name
$volume = Get-CimInstance @cluster MSCluster_Resource -Filter "Name = 'csv1'"
Assert-Equal 'CSV1' ($volume | Get-CimInstance).Name
$partition = $volume | Get-CimAssociatedInstance -ResultClassName MSCluster_Disk | Get-CimAssociatedInstance -ResultClassName MSCluster_DiskPartition
Assert-Equal '102400,99327' @($partition.TotalSize, $partition.FreeSpace)
$group = Get-CimInstance @cluster MSCluster_ResourceGroup | Where-Object Name -eq 'SQL [1]'
Assert-Equal 'HV2,HV1' (Invoke-CimMethod -InputObject $group -MethodName GetPreferredOwners).NodeNames
Assert-Equal '0' ($group | Invoke-CimMethod -Name SetPreferredOwners -Arguments @{ NodeNames = 'HV2', 'HV3' }).ReturnValue
Assert-Equal 'HV2,HV3' (Get-WmiObject @cluster MSCluster_ResourceGroup -Filter "Name LIKE 'SQL [[]1]'").GetPreferredOwners().NodeNames
Assert-Error 'NotEmulated*' { $group | Invoke-CimMethod -MethodName Rename }
$system = Get-WmiObject -Namespace root\virtualization\v2 Msvm_ComputerSystem -Filter "ElementName='$vm'"
Assert-Equal 'Web' ([xml]$system.GetRelated('Msvm_KvpExchangeComponent').GuestIntrinsicExchangeItems[0]).INSTANCE.PROPERTY[0].VALUE
$service = Get-WmiObject -Namespace root\virtualization\v2 Msvm_VirtualSystemManagementService
Assert-Equal '2048' $service.GetSummaryInformation($system.GetRelated('Msvm_VirtualSystemSettingData'), @(103)).SummaryInformation.MemoryUsage
$port = $system.GetRelated('Msvm_VirtualSystemSettingData').GetRelated('Msvm_SyntheticEthernetPortSettingData')
Assert-Equal (Get-VMNetworkAdapter Web).MacAddress @($port.Address; $port.GetRelated('Msvm_GuestNetworkAdapterConfiguration'))
Assert-Equal $os.LastBootUpTime.Ticks ([Management.ManagementDateTimeConverter]::ToDateTime($wmi.LastBootUpTime).Ticks)
Assert-Equal 'HV1,contoso.com,16,67108864,True' (Get-ComputerInfo | ForEach-Object {
    $_.CsDNSHostName, $_.CsDomain, $_.CsNumberOfLogicalProcessors, $_.OsTotalVisibleMemorySize, ($_.OsUptime -gt 0) })
Assert-Equal OsVersion (Get-ComputerInfo osver*).PSObject.Properties.Name
Assert-Error '*Win32_OperatingSystem.SerialNumber is not emulated*' { $os.SerialNumber }
Assert-Equal 'True,True,True' @(($null -eq $os.NoSuchProperty), (($os | ConvertTo-Json -Depth 3) -notmatch 'SerialNumber'),
    ($null -eq (Get-CimInstance Win32_OperatingSystem -Property Version).Caption))
Assert-Equal 'False,False' (($os | ConvertTo-Csv | Out-String),
    ($os | Select-Object * | Format-List * | Out-String) | ForEach-Object { $_ -match 'SerialNumber' })
Assert-Equal HV1 (& { $ErrorActionPreference = 'SilentlyContinue'; @{ Serial = $os.SerialNumber; Name = $os.CSName }.Name })
Assert-Error '*MemoryCapacity is not emulated*set ?memory_mb? for HV3*' { (Get-VMHost HV3).MemoryCapacity }
Assert-Error '*NumberOfCores is not emulated*set ?processors? for HV3*' { (Get-CimInstance Win32_Processor -ComputerName HV3).NumberOfCores }
Assert-Error 'NotEmulated,Microsoft.Management.Infrastructure.CimCmdlets.GetCimInstanceCommand *windows.cim*' { Get-CimInstance Win32_Fan }
Assert-Error 'HRESULT 0x8004100e,*' { Get-CimInstance Win32_Fan -Namespace root\none }
Assert-Error 'HRESULT 0x80041017,*' { Get-CimInstance Win32_Service -Filter 'Colour = 1' }
Assert-Error 'GetWMICOMException,*RPC server*' { Get-WmiObject Win32_Service -ComputerName nowhere }
$session = New-CimSession HV2 -SessionOption (New-CimSessionOption -Protocol Dcom)
Assert-Equal 'HV2,HV2,HV2' @((Get-CimInstance Win32_ComputerSystem -CimSession $session).Name,
    ($session | Get-CimInstance Win32_Processor).PSComputerName, (Get-VMHost -CimSession $session).Name)
Get-CimSession | Remove-CimSession
Assert-Equal '' (Get-CimSession)

# Storage
Assert-Equal '1,2,3,4,256' (Get-Disk).Number
Assert-Equal 'Online,Offline,RAW' @((Get-Disk 3).OperationalStatus, (Get-Disk 3 -CimSession HV2).OperationalStatus, (Get-Disk 4).PartitionStyle)
$csv = (Get-ClusterSharedVolume).SharedVolumeInfo.Partition
Assert-Equal '2' (Get-Partition | Where-Object AccessPaths -Contains $csv.Name | Get-Disk).Number
Assert-Equal "CSVFS,$($csv.FreeSpace)" (Get-Disk 2 | Get-Partition | Get-Volume | ForEach-Object { $_.FileSystem, $_.SizeRemaining })
Assert-Equal 'CSV1,C' @((Get-Volume -FilePath $path).FileSystemLabel, (Get-Volume C).DriveLetter)
Assert-Equal '' (Get-VirtualDisk)
Assert-Error 'CmdletizationQuery_NotFound_Number*' { Get-Disk 9 }

# Windows
Assert-Equal 'Running,Running' (Get-Service clussvc, vmms).Status
Assert-Equal 'Status Name DisplayName' (Get-Service clussvc | Get-Heading)
Assert-Error 'NoServiceFoundForGivenName*' { Get-Service nothing }
Assert-Error 'NotEmulated*' { Stop-Service vmms }
Assert-Error 'NotEmulated*' { Set-Service clussvc -StartupType Disabled }
Assert-Equal 'Running' (Set-Service clussvc -StartupType Automatic -Status Running -PassThru).Status
Assert-Equal 'True,NoChangeNeeded' @((Get-WindowsFeature Hyper-V).Installed, (Install-WindowsFeature Failover-Clustering).ExitCode)
Assert-Error 'NotEmulated*' { Add-WindowsFeature Fax }
Assert-Error 'GetHotFixNoEntriesFound*' { Get-HotFix KB2 }
Assert-Equal 'Up,Up,Up,Up' (Get-NetAdapter).Status
Assert-Equal '198.51.100.11' (Get-NetAdapter *B | Get-NetIPAddress -AddressFamily IPv4).IPAddress
Assert-Equal 'True,True,False' (Test-Connection HV2, Hosts, nowhere -Quiet)
Assert-Equal 'Success' (Test-Connection -ComputerName HV2 -Count 1).Status
Assert-Equal 'hvcluster' (Test-WSMan HV2).ProductVendor
Assert-Error 'NoMatchingEventsFound*' { Get-WinEvent @{ LogName = 'System'; StartTime = (Get-Date).AddHours(1) } }
Assert-Error 'NoMatchingEventsFound*' { Get-WinEvent @{ LogName = 'Microsoft-Windows-Hyper-V-VMMS-Admin'; Id = 16060 } }
Assert-Equal 21119 (Get-WinEvent @{ LogName = '*High-Availability-Admin'; Id = 21119 } -MaxEvents 1).Id
Assert-Equal 'Gets the VMs*' ((Get-Help Get-VM).Synopsis -replace '(?<=VMs).*', '*')
Assert-Error 'NotEmulated*EventData*' { Get-WinEvent System -FilterXPath '*[EventData[Data="x"]]' }
Assert-Error 'InvalidQuery*' { Get-WinEvent System -FilterXPath '*[System[' }
Assert-Equal 'True,False' @((Test-NetConnection HV2).PingSucceeded, (Test-NetConnection nowhere -InformationLevel Quiet 3>$null))
Assert-Equal 'ADMIN$,C$,ClusterStorage$,IPC$,C:\' @((Get-SmbShare -Special $true).Name; (Get-SmbShare C$).Path; Get-SmbShare -Special $false -ErrorAction Ignore)
Assert-Error 'CmdletizationQuery_NotFound_Name*' { Get-SmbShare VMs }
Assert-Equal 'ServerManager,2' @((Import-Module ServerManager -PassThru).Name, (Get-VMHost).MaximumStorageMigrations)
Assert-Equal 'NotEmulated' (& { Get-StorageSubSystem -ErrorAction SilentlyContinue; $Error[0].FullyQualifiedErrorId.Split(',')[0] })
Assert-Error 'NotEmulated*' { Set-VMSwitch LAN -Notes x -ErrorAction SilentlyContinue }
mode con: cols=222
Assert-Equal 222 $Host.UI.RawUI.BufferSize.Width
Assert-Error 'NotEmulated*' { Set-ConsoleMode com1 baud=9600 }
Assert-Equal "C:\ClusterStorage\Volume1\,$($csv.Size)" (Get-CimInstance Win32_Volume -Filter "FileSystem = 'CSVFS'" | ForEach-Object { $_.Name, $_.Capacity })

function Get-Associated($Class, $Name, $Association) {
    Get-CimInstance "MSCluster_$Class" -Namespace root/MSCluster -Filter "Name = '$Name'" | Get-CimAssociatedInstance -Association "MSCluster_$Association"
}
Assert-Equal 'HV2,HV3' (Get-Associated ResourceGroup 'SQL [1]' ResourceGroupToPreferredNode).Name
Assert-Equal 'HV1,HV2,HV3' (Get-Associated Resource CSV1 ResourceToPossibleOwner).Name
Assert-Equal $csv.Name (Get-Associated Resource CSV1 ResourceToDiskPartition).Path
Assert-Equal 'Cluster Disk 1' (Get-Associated Cluster Hosts ClusterToQuorumResource).Name
Assert-Equal '2,6' @((Get-Associated Cluster Hosts ClusterToNetwork).Count, (Get-Associated Cluster Hosts ClusterToNetworkInterface).Count)

# Hosts that differ. Each change is undone.
Remove-VMSwitch LAN -ComputerName HV3 -Force
Assert-Equal '' (Get-VMSwitch -ComputerName HV3)
Assert-Error "*could not find Ethernet switch 'LAN' on HV3*" { Move-ClusterVirtualMachineRole Web -Node HV3 }
Assert-Equal LAN (New-VMSwitch LAN -ComputerName HV3 -NetAdapterName NIC1).Name
Set-VMDvdDrive Web -Path D:\setup.iso -AllowUnverifiedPaths
Assert-Error '*setup.iso*0x80070002*' { Move-ClusterVirtualMachineRole Web -Node HV3 }
Get-VM | Get-VMDvdDrive | Set-VMDvdDrive -Path $null
Assert-Equal 'None' (Get-VMDvdDrive Web).DvdMediaType
Disconnect-VMNetworkAdapter Web
Assert-Equal False (Get-VMNetworkAdapter Web).Connected
Connect-VMNetworkAdapter Web -SwitchName LAN
Assert-Error '*turn it off first*' { Set-VMProcessor Web -CompatibilityForMigrationEnabled $true }
'done'
