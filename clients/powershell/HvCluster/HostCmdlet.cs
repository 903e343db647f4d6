using System;
using System.Collections;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;

namespace HvCluster;

/// <summary>The base of cmdlets that address hosts through -ComputerName or -CimSession. They need no quorum.</summary>
public abstract class HostCmdlet : LabCmdlet
{
    /// <summary>The hosts that the cmdlet's parameters name, or this node.</summary>
    protected IEnumerable<string> Hosts
    {
        get
        {
            var bound = MyInvocation.BoundParameters;
            if (!bound.TryGetValue("CimSession", out object given))
                bound.TryGetValue("ComputerName", out given);
            return Computer.Names(given).Where(host => !UnknownMachines.Contains(host));
        }
    }

    /// <summary>Returns the elements of a collection, a single value as one element, and none for null.</summary>
    protected static IEnumerable<object> Items(object value) =>
        (
            value == null
                ? Enumerable.Empty<object>()
                : LanguagePrimitives.GetEnumerable(value)?.Cast<object>() ?? new[] { value }
        ).Select(each => each is PSObject { BaseObject: not PSCustomObject } wrapped ? wrapped.BaseObject : each);

    protected static string Property(object source, string name) =>
        source is string ? null : PSObject.AsPSObject(source).Properties[name]?.Value?.ToString();

    protected static string ViewOn(string host) => Lab.Query("", "as_node", host);

    /// <summary>Runs `work` for each host. An error on one host does not stop the others.</summary>
    protected void EachHost(Action<string> work)
    {
        foreach (string host in Hosts)
            Try(host, () => work(host));
    }

    /// <summary>Returns the address of a computer, or null if it does not respond.</summary>
    protected string AddressIfUp(string name)
    {
        try
        {
            return Get($"windows/cim/MSFT_NetIPAddress{ViewOn(Computer.Resolve(name))}")[0]
                .GetProperty("IPAddress")
                .GetString();
        }
        catch (LabException error) when (error.Status == 503)
        {
            bool isNode = Lab.Recent("computers")
                .Rows.Exists(computer => computer.GetProperty("address").ValueEquals(name));
            if (!isNode && Computer.Resolve(name).Contains('.'))
                Gaps.Report("no-other-computers", name);
            return null;
        }
    }

    /// <summary>Fetches a collection of a host. All inputs of a pipeline share the request.</summary>
    protected List<T> Fetch<T>(string collection, string host)
        where T : LabObject, new()
    {
        string path = $"windows/{collection}{ViewOn(host)}";
        if (!listings.TryGetValue(path, out var listing) || !listing.IsUnchanged)
            listings[path] = listing = Lab.List(path, Cancel);
        return LabObject.From<T>(listing, ViewOn(host));
    }

    readonly Dictionary<string, Lab.Listing> listings = new();

    /// <summary>Returns true if `patterns` is null, or if one of them matches `value`.</summary>
    protected static bool Like(object value, object patterns) =>
        patterns == null
        || Items(patterns)
            .Any(pattern =>
                $"{pattern}".Equals($"{value}", StringComparison.OrdinalIgnoreCase)
                || WildcardPattern.Get($"{pattern}", WildcardOptions.IgnoreCase).IsMatch($"{value}")
            );

    /// <summary>Writes objects whose .NET type cannot be created on Linux, and adds that type's name to them.</summary>
    protected void WriteAs<T>(IEnumerable<T> objects, string typeName)
    {
        foreach (var each in objects)
        {
            var wrapped = PSObject.AsPSObject(each);
            if (!wrapped.TypeNames.Contains(typeName))
                wrapped.TypeNames.Insert(1, typeName);
            WriteObject(wrapped);
        }
    }

    /// <summary>Returns the error id that Windows has for a Win32 code or HRESULT.</summary>
    protected virtual string ErrorId(uint code) => $"HRESULT 0x{(code > 0xFFFF ? code : 0x80070000 | code):x8}";

    protected override ErrorRecord Translate(LabException error, object target)
    {
        if (error.Status == 0 || !error.Problem.TryGetProperty("windows", out var windows))
            return base.Translate(error, target);
        uint code = windows.GetProperty("code").GetUInt32();
        var category = Enum.Parse<ErrorCategory>(windows.GetProperty("category").GetString());
        if (category == ErrorCategory.NotImplemented)
            return new ErrorRecord(error, "NotEmulated", category, target);
        var exception = new LabException($"{windows.GetProperty("message")}\n    hvcluster: {error.Message}")
        {
            HResult = unchecked((int)(code > 0xFFFF ? code : 0x80070000 | code)),
        };
        return new ErrorRecord(exception, ErrorId(code), category, target);
    }
}

/// <summary>The result of Test-Connection.</summary>
public sealed record PingStatus(
    uint Ping,
    string Source,
    string Destination,
    string Address,
    long Latency,
    System.Net.NetworkInformation.IPStatus Status
);

partial class TestConnectionCommand
{
    protected override void Run()
    {
        foreach (string target in TargetName)
        {
            var watch = System.Diagnostics.Stopwatch.StartNew();
            string address = AddressIfUp(target);
            if (Quiet)
                WriteObject(address != null);
            else if (address == null)
                WriteError(
                    new ErrorRecord(
                        new System.Net.NetworkInformation.PingException(
                            $"Testing connection to computer '{target}' failed."
                        ),
                        "TestConnectionException",
                        ErrorCategory.ResourceUnavailable,
                        target
                    )
                );
            else
                for (uint ping = 1; ping <= (Count ?? 4); ping++)
                    WriteObject(new PingStatus(ping, Lab.Node, target, address, watch.ElapsedMilliseconds, default));
        }
    }
}
