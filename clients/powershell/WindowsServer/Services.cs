using System;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;

namespace HvCluster.WindowsServer;

partial class ServiceController
{
    internal void Change(params object[] values) =>
        Lab.Patch($"windows/services/{Uri.EscapeDataString(Name)}{ViewOf(this)}", Lab.Body(values));

    public void Start() => Change("Status", ServiceControllerStatus.Running);

    public void Stop() => Change("Status", ServiceControllerStatus.Stopped);

    public void Refresh() => Lab.List(Route + ViewOf(this));

    public void WaitForStatus(ServiceControllerStatus status) => WaitForStatus(status, TimeSpan.MaxValue);

    public void WaitForStatus(ServiceControllerStatus status, TimeSpan timeout)
    {
        for (var watch = System.Diagnostics.Stopwatch.StartNew(); Status != status; System.Threading.Thread.Sleep(250))
            if (watch.Elapsed > timeout)
                throw new TimeoutException("Time out has expired and the operation has not been completed.");
    }
}

public abstract class ServiceCmdlet : HostCmdlet
{
    const string TypeName = "System.ServiceProcess.ServiceController";

    object Bound(string parameter) => MyInvocation.BoundParameters.GetValueOrDefault(parameter);

    protected override string ErrorId(uint code) =>
        code == 1722 ? "CouldNotAccessService" : $"CouldNot{MyInvocation.MyCommand.Name.Replace("-", "")}";

    /// <summary>Writes the services that the parameters select.</summary>
    protected void Write() => WriteAs(Selected(), TypeName);

    List<ServiceController> Selected()
    {
        var found = new List<ServiceController>();
        foreach (object item in Items(Bound("InputObject") ?? Bound("Name") ?? Bound("DisplayName") ?? "*"))
            if (item is ServiceController service)
                found.Add(service);
            else
                EachHost(host => found.AddRange(Named(host, item.ToString())));
        bool Matches(ServiceController service, string filter) =>
            Like(Has("DisplayName") ? service.DisplayName : service.Name, Bound(filter));
        return found.FindAll(service =>
            Matches(service, "Include") && (Bound("Exclude") == null || !Matches(service, "Exclude"))
        );
    }

    /// <summary>As in Windows, -Name also takes an exact display name.</summary>
    List<ServiceController> Named(string host, string name)
    {
        bool exact = !WildcardPattern.ContainsWildcardCharacters(name),
            byTitle = Has("DisplayName");
        var found = All<ServiceController>(ViewOn(host))
            .FindAll(each =>
                (!byTitle && Like(each.Name, name)) || ((byTitle || exact) && Like(each.DisplayName, name))
            );
        if (found.Count > 0 && exact)
            return found;
        try
        {
            // reports what only Windows has
            Get($"windows/services/{Uri.EscapeDataString(name)}{ViewOn(host)}");
        }
        catch (LabException error) when (error.Status == 404) { }
        if (!exact)
            return found;
        throw new LabException(
            $"Cannot find any service with {(byTitle ? "display" : "service")} name '{name}'.\n    hvcluster: to give the host one, add it to the lab file as [[windows.service]]",
            byTitle ? "NoServiceFoundForGivenDisplayName" : "NoServiceFoundForGivenName",
            ErrorCategory.ObjectNotFound
        );
    }

    /// <summary>Applies `change` to each selected service.</summary>
    protected void Change(Action<ServiceController> change)
    {
        if ((Bound("InputObject") ?? Bound("Name") ?? Bound("DisplayName")) == null)
            throw new LabException("Specify the service.", "InvalidArgument", ErrorCategory.InvalidArgument);
        foreach (var service in Selected().Where(each => ShouldProcess($"{each.DisplayName} ({each.Name})")))
            Try(
                service,
                () =>
                {
                    change(service);
                    if (Bound("PassThru") is SwitchParameter { IsPresent: true })
                        WriteAs(new[] { service }, TypeName);
                }
            );
    }

    /// <summary>
    /// Starts a service, and waits for a minute while it is starting. A node without quorum stays in that state.
    /// </summary>
    protected void Start(ServiceController service)
    {
        service.Start();
        WaitUntil(
            () =>
            {
                service.Refresh();
                return service.Status != ServiceControllerStatus.StartPending;
            },
            60
        );
        if (service.Status != ServiceControllerStatus.Running)
            throw new LabException(
                $"Failed to start service '{service.DisplayName} ({service.Name})'.",
                "StartServiceFailed",
                ErrorCategory.OpenError
            );
    }
}

partial class GetServiceCommand
{
    protected override void Run() => Write();
}

partial class StartServiceCommand
{
    protected override void Run() => Change(Start);
}

partial class StopServiceCommand
{
    protected override void Run() => Change(service => service.Stop());
}

partial class RestartServiceCommand
{
    protected override void Run() =>
        Change(service =>
        {
            service.Stop();
            Start(service);
        });
}

partial class SetServiceCommand
{
    protected override void Run()
    {
        if (Like(Status, "Paused"))
            throw LabException.NotEmulated("Pausing a service");
        Change(service =>
            service.Change(
                "StartType",
                StartupType,
                "Status",
                Status == null ? null : Enum.Parse<ServiceControllerStatus>(Status, true)
            )
        );
    }
}
