// The cmdlets that add and remove virtual switches.
using System.Linq;

namespace Microsoft.HyperV.PowerShell.Commands;

partial class NewVMSwitch
{
    protected override void Run() =>
        EachHost(host =>
        {
            if (!ShouldProcess($"{Name} on {host}"))
                return;
            Post("add-switch", "name", Name, "node", host);
            WriteObject(Fetch<VMSwitch>("vm-switches", host).Where(each => Like(each.Name, Name)), true);
        });
}

partial class RemoveVMSwitch
{
    protected override void Run() =>
        EachHost(host =>
        {
            foreach (string name in Name.Where(each => ShouldProcess($"{each} on {host}")))
                Post("set-switch", "name", name, "node", host, "present", false);
        });
}
