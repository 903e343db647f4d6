using System.Linq;
using System.Management.Automation;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

partial class GetVM
{
    protected override void Run() => WriteObject(Find(Id ?? ClusterObject ?? (object)Name ?? "*"), true);
}

partial class GetVMIntegrationService
{
    protected override void Run()
    {
        foreach (var machine in Machines)
            WriteObject(Match(machine.VMIntegrationService.ToList(), Name, IntegrationCmdlet.NoService), true);
    }
}

public abstract class IntegrationCmdlet : VMCmdlet
{
    internal static LabException NoService(string name) =>
        Invalid($"No integration component with the name \"{name}\" could be found.");

    protected override void Run()
    {
        var services = Items(Given).OfType<VMIntegrationComponent>().ToList();
        if (services.Count == 0)
            foreach (var machine in Machines)
                services.AddRange(Match(machine.VMIntegrationService.ToList(), (string[])Bound("Name"), NoService));
        foreach (var service in services.Where(each => ShouldProcess($"{each.Name} of {each.VMName}")))
            Work(
                service,
                () =>
                {
                    Lab.Patch(
                        $"windows/vms/{service.VMId}{ViewOn(service.ComputerName)}",
                        Lab.Body(service.Name, this is EnableVMIntegrationService),
                        Cancel
                    );
                    return Passed(service);
                }
            );
    }
}

partial class GetVMSwitch
{
    protected override void Run() =>
        EachHost(host =>
            WriteObject(
                Match(
                        Fetch<VMSwitch>("vm-switches", host),
                        Name == null ? null : Items(Name),
                        name => Invalid($"Hyper-V was unable to find a virtual switch with name \"{name}\".")
                    )
                    .Where(each => Like(each.Id, Id) && Like(each.SwitchType, SwitchType)),
                true
            )
        );
}

partial class GetVMReplication
{
    protected override void Run()
    {
        bool named =
            Given != null
            && !Items(Given).Any(each => each is string name && WildcardPattern.ContainsWildcardCharacters(name));
        foreach (var machine in Find(Given ?? "*").Where(_ => named))
            WriteError(
                Translate(
                    new LabException(
                        $"Replication is not enabled for virtual machine with name {machine.Name}.",
                        "InvalidState",
                        ErrorCategory.InvalidOperation
                    ),
                    machine
                )
            );
    }
}

/// <summary>A cmdlet that lists a kind of component that no VM has. It still reports missing VMs and hosts.</summary>
public abstract class EmptyCmdlet : VMCmdlet
{
    protected override void Run() => Find(Given ?? "*");
}
