using System;
using System.Collections.Generic;
using System.Management.Automation;

namespace HvCluster;

/// <summary>Resolves the names by which scripts address a host.</summary>
public static class Computer
{
    /// <summary>
    /// Returns the node that `name` means: this node for null, "." or localhost; otherwise the name without its domain.
    /// </summary>
    public static string Resolve(string name)
    {
        if (
            name is null or "" or "." or "127.0.0.1" or "::1"
            || name.Equals("localhost", StringComparison.OrdinalIgnoreCase)
        )
            return Lab.Node;
        string suffix = "." + Environment.GetEnvironmentVariable("USERDNSDOMAIN");
        return name.EndsWith(suffix, StringComparison.OrdinalIgnoreCase) ? name[..^suffix.Length] : name;
    }

    /// <summary>
    /// Returns the nodes that an argument means. It may have names, CIM sessions and cluster objects.
    /// </summary>
    public static List<string> Names(object given)
    {
        var names = new List<string>();
        foreach (object item in LanguagePrimitives.GetEnumerable(given) ?? new[] { given })
            names.Add(
                Resolve(
                    item is null or string
                        ? (string)item
                        : (PSObject.AsPSObject(item).Properties["ComputerName"]?.Value ?? item).ToString()
                )
            );
        return names;
    }

    /// <summary>
    /// Returns whether `name` is a node or the cluster in the list that the session fetched at its start.
    /// </summary>
    internal static bool IsKnown(string name) =>
        Lab.Last("computers")
            ?.Rows.Exists(computer =>
                name.Equals(computer.GetProperty("name").GetString(), StringComparison.OrdinalIgnoreCase)
                || name.Equals(computer.GetProperty("cluster").GetString(), StringComparison.OrdinalIgnoreCase)
            ) == true;
}

partial class StopComputerCommand
{
    protected override void Run()
    {
        foreach (string name in ComputerName ?? new[] { "." })
            if (ShouldProcess(Computer.Resolve(name), "Shut down the computer"))
                Try(
                    name,
                    () =>
                        RemoteProcess.WhileShuttingDown(
                            Computer.Resolve(name),
                            () => Post("shutdown", "name", Computer.Resolve(name))
                        )
                );
    }
}

partial class RestartComputerCommand
{
    protected override void Run()
    {
        foreach (string name in ComputerName ?? new[] { "." })
            if (ShouldProcess(Computer.Resolve(name), "Restart the computer"))
                Try(
                    name,
                    () =>
                        RemoteProcess.WhileShuttingDown(
                            Computer.Resolve(name),
                            () => Post("restart", "name", Computer.Resolve(name))
                        )
                );
    }
}
