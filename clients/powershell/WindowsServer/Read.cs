using System;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;

namespace HvCluster.WindowsServer;

partial class TestWSManCommand
{
    protected override string ErrorId(uint code) => "WsManError";

    protected override void Run() =>
        EachHost(host =>
        {
            Get($"windows/services{ViewOn(host)}");
            WriteObject(
                new
                {
                    wsmid = "http://schemas.dmtf.org/wbem/wsman/identity/1/wsmanidentity.xsd",
                    ProtocolVersion = "http://schemas.dmtf.org/wbem/wsman/1/wsman.xsd",
                    ProductVendor = "hvcluster",
                    ProductVersion = "OS: 0.0.0 SP: 0.0 Stack: 3.0",
                }
            );
        });
}

partial class TestNetConnectionCommand
{
    static readonly Dictionary<string, int> CommonPorts = new(StringComparer.OrdinalIgnoreCase)
    {
        ["HTTP"] = 80,
        ["RDP"] = 3389,
        ["SMB"] = 445,
        ["WINRM"] = 5985,
    };

    protected override void Run()
    {
        ComputerName ??= "internetbeacon.msedge.net";
        string address = AddressIfUp(ComputerName);
        int? port = CommonTCPPort == null ? Port : CommonPorts[CommonTCPPort];
        bool open = address != null && port != null && Listens(port.Value);
        if (port != null && !open)
            WriteWarning($"TCP connect to ({address ?? ComputerName} : {port}) failed");
        if (address == null)
            WriteWarning($"Ping to {ComputerName} failed with status: TimedOut");
        if (Like("Quiet", InformationLevel ?? ""))
            WriteObject(port == null ? address != null : open);
        else
            WriteObject(
                LabObject.Of<TestNetConnectionResult>(
                    new
                    {
                        ComputerName,
                        RemoteAddress = address,
                        RemotePort = port ?? 0,
                        PingSucceeded = address != null && !open,
                        TcpTestSucceeded = open, // Windows sends a ping only if it cannot connect
                    }
                )
            );
    }

    bool Listens(int port)
    {
        var services = Fetch<ServiceController>("services", Computer.Resolve(ComputerName))
            .FindAll(each =>
                LabObject.Row(each).GetProperty("ports").EnumerateArray().Any(one => one.GetInt32() == port)
            );
        return services.Count > 0
            ? services.Any(each => each.Status == ServiceControllerStatus.Running)
            : throw LabException.NotEmulated(
                $"The TCP port {port}",
                "add it to the ports of a [[windows.service]] in the lab file"
            );
    }
}

partial class ResolveDnsNameCommand
{
    protected override void Run()
    {
        var computer = Lab.Recent("computers")
            .Rows.Find(each => Like(each.GetProperty("name"), Computer.Resolve(Name)));
        if (computer.ValueKind == default || !Like(Type ?? "A", new[] { "A", "A_AAAA" }))
            throw LabException.NotEmulated($"The DNS record of {Name}", "there are only the A records of the nodes");
        string address = computer.GetProperty("address").GetString();
        var record = LabObject.Of<DnsRecord>(
            new { Name = $"{computer.GetProperty("name")}.{computer.GetProperty("domain")}", IPAddress = address }
        );
        WriteAs([record], "Microsoft.DnsClient.Commands.DnsRecord_A");
    }
}

partial class GetNetIPAddressCommand
{
    protected override LabException NotFound(string property, object value) =>
        property == nameof(AddressFamily) && Like(value, "IPv6")
            ? LabException.NotEmulated("IPv6", "add an MSFT_NetIPAddress to the lab file as [[windows.cim]]")
            : base.NotFound(property, value);
}

partial class GetHotFixCommand
{
    protected override List<PSObject> Filter(List<PSObject> updates, string property, object values)
    {
        var found = updates.FindAll(each =>
            Like(Property(each, property == nameof(Id) ? "HotFixID" : property), values)
        );
        return found.Count > 0 || property != nameof(Id)
            ? found
            : throw new LabException(
                "Cannot find the requested hotfix on the computer. Verify the input and run the command again.",
                "GetHotFixNoEntriesFound",
                ErrorCategory.ObjectNotFound
            );
    }
}

partial class GetWindowsOptionalFeatureCommand
{
    protected override void Run()
    {
        if (!Online)
            throw LabException.NotEmulated("An offline image");
        var features = Lab.Recent($"windows/cim/Win32_OptionalFeature{View}")
            .Rows.FindAll(each => Like(each.GetProperty("Name"), FeatureName));
        if (features.Count == 0)
            throw LabException.NotEmulated(
                $"The optional feature {FeatureName}",
                "add it to the lab file as the optional_name of a [[windows.feature]]"
            );
        WriteAs(
            features.Select(feature =>
                LabObject.Of<BasicFeatureObject>(
                    new
                    {
                        FeatureName = feature.GetProperty("Name"),
                        DisplayName = feature.GetProperty("Caption"),
                        State = feature.GetProperty("InstallState").GetInt32() == 1 ? "Enabled" : "Disabled",
                    }
                )
            ),
            $"Microsoft.Dism.Commands.{(FeatureName == null ? "Basic" : "Advanced")}FeatureObject"
        );
    }
}
