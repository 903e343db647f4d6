// Cmdlets such as Set-VMHost and Set-VMHardDiskDrive bind -CimSession to this property of their input.
using Microsoft.Management.Infrastructure.CimCmdlets;

namespace Microsoft.HyperV.PowerShell;

partial class VirtualMachine
{
    public CimSession CimSession => CimSession.To(ComputerName);
}

partial class VMComponentObject
{
    public CimSession CimSession => CimSession.To(ComputerName);
}

partial class VMHost
{
    public CimSession CimSession => CimSession.To(ComputerName);
}

partial class VMSnapshot
{
    public CimSession CimSession => CimSession.To(ComputerName);
}

partial class VMSwitch
{
    public CimSession CimSession => CimSession.To(ComputerName);
}
