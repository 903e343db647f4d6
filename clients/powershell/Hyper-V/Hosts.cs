// The cmdlets for the Hyper-V settings of a host. The cluster database has no place for these, so they are kept with
// the drives.
using System;
using System.IO;
using System.Linq;
using System.Text.Json;
using System.Text.Json.Nodes;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

partial class VMCmdlet
{
    /// <summary>Returns the folder that has one file for each setting of a host that was changed.</summary>
    protected static DirectoryInfo SettingsOf(VMHost host) =>
        Directory.CreateDirectory(System.IO.Path.Join(WindowsPath.Root, ".vm-hosts", host.Name));

    /// <summary>Returns a host with the settings that scripts gave it.</summary>
    protected VMHost HostOf(string name)
    {
        var host = Fetch<VMHost>("vm-host", name)[0];
        var row = JsonObject.Create(LabObject.Row(host));
        foreach (var file in SettingsOf(host).GetFiles())
            row[file.Name] = JsonNode.Parse(File.ReadAllText(file.FullName));
        return LabObject.From<VMHost>(JsonSerializer.SerializeToElement(row));
    }
}

partial class GetVMHost
{
    protected override void Run() => EachHost(host => WriteObject(HostOf(host)));
}

/// <summary>A cmdlet that stores the `settings` of its entry for hosts.</summary>
public abstract class VMHostCmdlet : VMCmdlet
{
    static readonly string[] NeedEffect =
    {
        "VirtualMachineMigrationEnabled",
        "MaximumVirtualMachineMigrations",
        "VirtualMachineMigrationPerformanceOption",
        "MaximumStorageMigrations",
        "MacAddressMinimum",
        "MacAddressMaximum",
    };

    protected override void Run() =>
        EachHost(name =>
        {
            if (ShouldProcess(name))
                Work(name, () => Store(name));
        });

    object Store(string name)
    {
        var host = Fetch<VMHost>("vm-host", name)[0];
        var changes = Changes()
            .ToDictionary(
                each => each.Key,
                each =>
                    each.Value switch
                    {
                        TimeSpan interval => interval.TotalSeconds,
                        string path when each.Key.EndsWith("Path") => Full(path),
                        var other => other,
                    }
            );
        foreach (var (key, value) in changes)
        {
            string part = Path.Join(WindowsPath.Root, $".{Guid.NewGuid()}.part");
            File.WriteAllText(part, JsonSerializer.Serialize(value));
            File.Move(part, Path.Join(SettingsOf(host).FullName, key), overwrite: true);
            if (NeedEffect.Contains(key) && !IsSame($"{value}", Property(host, key)))
                Gaps.Report("host-setting-stored", key);
        }
        return Passed(HostOf(name));
    }
}
