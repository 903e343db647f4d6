// The cmdlets that create a VM from its files. model/vms/configuration.py describes the configuration file.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Text.Json;
using System.Text.Json.Nodes;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

/// <summary>
/// The parameters of an import, with full paths. A compatibility report carries them from Compare-VM to Import-VM.
/// </summary>
public sealed record ImportRequest(
    string Host,
    string File,
    bool Copy,
    bool NewId,
    string Folder,
    string Snapshots,
    string SmartPaging,
    string DiskSource,
    string DiskTarget
);

/// <summary>The base of Import-VM and Compare-VM.</summary>
public abstract class ImportCmdlet : VMCmdlet
{
    const int MissingSwitch = 33012,
        MissingDisk = 40010;

    /// <summary>
    /// Outputs what `work` returns for the report or for each host, given the request and the configuration.
    /// </summary>
    protected void EachRequest(Func<ImportRequest, JsonNode, object> work)
    {
        object Run(ImportRequest request) => ShouldProcess(request.File) ? work(request, Read(request)) : null;
        if (Bound("CompatibilityReport") is LabObject report)
            Work(report, () => Run(LabObject.Row(report).GetProperty("request").Deserialize<ImportRequest>()));
        else
            EachHost(host => Work(Bound("Path"), () => Run(RequestFor(host))));
    }

    ImportRequest RequestFor(string host)
    {
        string PathOf(string parameter) => Bound(parameter) is string { Length: > 0 } path ? Full(path) : null;
        var defaults = HostOf(host);
        string file = PathOf("Path");
        return new ImportRequest(
            Host: defaults.ComputerName,
            File: file,
            Copy: IsOn("Copy"),
            NewId: IsOn("GenerateNewId"),
            Folder: IsOn("Copy") ? PathOf("VirtualMachinePath") ?? defaults.VirtualMachinePath : FolderOf(file),
            Snapshots: PathOf("SnapshotFilePath"),
            SmartPaging: PathOf("SmartPagingFilePath"),
            DiskSource: PathOf("VhdSourcePath"),
            DiskTarget: IsOn("Copy") ? PathOf("VhdDestinationPath") ?? defaults.VirtualHardDiskPath : null
        );
    }

    static string Parent(string path) => path[..^(Leaf(path).Length + 1)];

    /// <summary>Returns the VM's folder for the path of its configuration file.</summary>
    static string FolderOf(string file) =>
        IsSame(Leaf(Parent(file)), ConfigurationFolder) ? Parent(Parent(file)) : Parent(file);

    JsonNode Read(ImportRequest request)
    {
        string local = Local(request.File, request.Host);
        if (!File.Exists(local))
            throw NotFound(
                $"'{request.File}' is not a file. Give the path of the .vmcx or .xml file in the VM's folder '{ConfigurationFolder}'."
            );
        JsonObject configuration = null;
        try
        {
            configuration =
                new FileInfo(local).Length > 1 << 20 ? null : JsonNode.Parse(File.ReadAllText(local)) as JsonObject;
        }
        catch (JsonException) { } // reported below
        if (
            configuration?["settings"] is not JsonObject
            || configuration["devices"] is not JsonObject devices
            || devices.Any(device => device.Value is not JsonObject)
        )
            throw LabException.NotEmulated(
                $"Importing '{request.File}', which is damaged or was not written by a lab,",
                "create a VM from its disk with New-VM"
            );
        LabFiles.Update(request.Host);
        var twin = LabFiles.Entries.FirstOrDefault(entry =>
            entry.Kind == "configuration" && entry.InUse && entry["Id"] == $"{configuration["id"]}"
        );
        if (twin == null || request.NewId)
            return configuration;
        string remedy = $"remove '{twin["VMName"]}' first, or use -Copy -GenerateNewId";
        if (!IsSame(twin["ComputerName"], request.Host))
            throw LabException.NotEmulated("The same VM id on two hosts", remedy);
        throw new LabException(
            $"A virtual machine with the same identifier already exists: {remedy}.",
            "ObjectExists",
            ErrorCategory.ResourceExists
        );
    }

    /// <summary>
    /// Returns the settings of the devices of one kind that have a value for `key`. The drive from which the VM boots
    /// is first.
    /// </summary>
    protected static List<JsonNode> Devices(JsonNode configuration, string kind, string key) =>
        configuration["devices"]
            .AsObject()
            .Where(device => device.Key.StartsWith(kind) && $"{device.Value[key]}" != "")
            .OrderBy(device => device.Key != "HardDrive0")
            .Select(device => device.Value)
            .ToList();

    /// <summary>
    /// Returns where a disk and its parents are now: with the configuration, or else at their old paths. A missing one
    /// is null.
    /// </summary>
    protected List<string> FindDisk(ImportRequest request, string oldPath)
    {
        var chain = new List<string>();
        string folder = FolderOf(request.File);
        List<string> recorded = [oldPath];
        DiskChain child = null;
        while (chain.Count <= DiskChain.MaxParents)
        {
            string name = Leaf(recorded[0]);
            string[] places =
            [
                Join(request.DiskSource ?? Join(folder, DiskFolder), name),
                Join(folder, name),
                .. recorded,
            ];
            string found = places
                .Except(chain)
                .FirstOrDefault(path =>
                    path != Leaf(path)
                    && FileSystems.IsAvailable(path, request.Host)
                    && File.Exists(Local(path, request.Host))
                );
            chain.Add(found);
            if (found == null)
                return chain;
            RequireReachable(request, found);
            var disk = ChainAt(found, request.Host);
            child?.RequireChildOf(disk);
            if (disk.Disk.Parent == null)
                return chain;
            recorded = disk.RecordedPaths();
            child = disk;
        }
        throw Invalid($"The chain of parents of '{chain[0]}' is too long.");
    }

    /// <summary>
    /// Throws unless a disk is in a folder that the caller has named or, as in Hyper-V, on the lab's drives with its
    /// configuration.
    /// </summary>
    void RequireReachable(ImportRequest request, string disk)
    {
        string local = Local(disk, request.Host);
        if (IsInside(local, Local(FolderOf(request.File), request.Host)))
            return;
        if (request.DiskSource != null && IsInside(local, Local(request.DiskSource, request.Host)))
            return;
        if (WindowsPath.IsRooted(request.File) && IsInside(local, WindowsPath.Root))
            return;
        throw Invalid(
            $"The disk '{disk}' is outside the VM's folder, or is reached through a link. To use it, name its real folder with -VhdSourcePath."
        );
    }

    /// <summary>
    /// Returns true if a real path is below `folder`, with no symbolic link on the way but a host's C:\ClusterStorage.
    /// </summary>
    static bool IsInside(string local, string folder)
    {
        static bool IsClusterStorage(string path) =>
            WindowsPath.IsOnDrives(path) && IsSame(WindowsPath.Locate(path).Path, @"C:\ClusterStorage");
        folder = System.IO.Path.TrimEndingDirectorySeparator(System.IO.Path.GetFullPath(folder));
        for (
            string path = System.IO.Path.GetFullPath(local);
            path != folder;
            path = System.IO.Path.GetDirectoryName(path)
        )
            if (path == null || (new FileInfo(path).LinkTarget != null && !IsClusterStorage(path)))
                return false;
        return true;
    }

    protected IEnumerable<(int Id, string Message)> Incompatibilities(ImportRequest request, JsonNode configuration)
    {
        var switches = Fetch<VMSwitch>("vm-switches", request.Host);
        foreach (var adapter in Devices(configuration, "NetworkAdapter", "SwitchName"))
            if (!switches.Exists(known => IsSame(known.Name, $"{adapter["SwitchName"]}")))
                yield return (MissingSwitch, $"Could not find Ethernet switch '{adapter["SwitchName"]}'.");
        foreach (var drive in Devices(configuration, "HardDrive", "Path"))
            if (FindDisk(request, $"{drive["Path"]}").Contains(null))
                yield return (
                    MissingDisk,
                    $"Virtual Hard Disk file not found: '{Leaf($"{drive["Path"]}")}' or a parent of it."
                );
    }
}

partial class CompareVM
{
    protected override void Run() =>
        EachRequest(
            (request, configuration) =>
                LabObject.From<VMCompatibilityReport>(
                    JsonSerializer.SerializeToElement(
                        new
                        {
                            request,
                            OperationType = "ImportVirtualMachine",
                            Destination = request.Host,
                            Path = request.File,
                            SnapshotPath = request.Snapshots ?? request.Folder,
                            VhdDestinationPath = request.DiskTarget,
                            VhdSourcePath = request.DiskSource,
                            Incompatibilities = Incompatibilities(request, configuration)
                                .Select(found => new { MessageId = found.Id, found.Message })
                                .ToList(),
                        }
                    )
                )
        );
}

partial class ImportVM
{
    protected override void Run() =>
        EachRequest(
            (request, configuration) =>
            {
                string problems = string.Join(
                    ' ',
                    Incompatibilities(request, configuration).Select(found => found.Message)
                );
                if (problems != "")
                    throw new LabException(
                        $"Unable to import virtual machine due to configuration errors. {problems}",
                        "OperationFailed"
                    );
                if (Unregistered(request, configuration) is { } stored)
                    return RegisterInPlace(request, configuration, stored);
                if (!WindowsPath.IsRooted(request.Folder))
                    throw Invalid(
                        $"A VM cannot run from '{request.Folder}', which is outside the lab's drives. Use -Copy."
                    );
                foreach (
                    var (key, folder) in new[]
                    {
                        ("Path", request.Folder),
                        ("SnapshotFileLocation", request.Snapshots),
                        ("SmartPagingFilePath", request.SmartPaging),
                    }
                )
                {
                    if (folder == null)
                        continue;
                    Local(folder, request.Host);
                    configuration["settings"][key] = Full(folder);
                }
                if (request.NewId)
                    configuration["id"] = "";
                var copies = new Dictionary<string, string>();
                string name = null;
                try
                {
                    ChangeDisks(null, () => name = Create(request, configuration, copies));
                }
                catch (Exception error) when (name == null && error is LabException or IOException)
                {
                    foreach (string copy in copies.Keys)
                        LabFiles.Delete(copy);
                    throw;
                }
                ReportLosses(configuration);
                if (name != $"{configuration["name"]}")
                    Gaps.Report("imported-under-other-name", name);
                LabFiles.Update(request.Host);
                return Named(name, request.Host);
            }
        );

    /// <summary>
    /// Returns the lab's entry if the request is for an unregistered VM itself, and not for a copy or an export of it.
    /// </summary>
    LabFiles.Entry Unregistered(ImportRequest request, JsonNode configuration)
    {
        if (request.Copy)
            return null;
        if (LabFiles.At(Local(request.File, request.Host)) is { Kind: "configuration", InUse: false } listed)
            return listed;
        if (Devices(configuration, "HardDrive", "Path") is not [var first, ..])
            return null;
        string disk = LabFiles.At(Local(FindDisk(request, $"{first["Path"]}")[0], request.Host))?["Path"];
        return LabFiles.Entries.FirstOrDefault(entry =>
            entry is { Kind: "configuration", InUse: false }
            && entry["Id"] == $"{configuration["id"]}"
            && entry["first_disk"] == disk
        );
    }

    /// <summary>Registers a VM with the settings and checkpoints in its LUN's catalog, and returns it.</summary>
    object RegisterInPlace(ImportRequest request, JsonNode configuration, LabFiles.Entry stored)
    {
        string name = stored["free_name"];
        bool trust = Environment.GetEnvironmentVariable("HVC_TRUST") == "1";
        Post(
            "register-vm",
            "vm",
            stored["first_disk"],
            "name",
            name,
            "node",
            request.Host,
            "clustered",
            false,
            "trust",
            trust
        );
        Gaps.Report("registered-vm-is-off", name);
        if (name != $"{configuration["name"]}")
            Gaps.Report("imported-under-other-name", name);
        LabFiles.Update(request.Host);
        return Named(name, request.Host);
    }

    /// <summary>
    /// Prepares the disks, noting the source of each copy in `copies`. Creates the VM, and returns its name.
    /// </summary>
    string Create(ImportRequest request, JsonNode configuration, Dictionary<string, string> copies)
    {
        var drives = Devices(configuration, "HardDrive", "Path");
        foreach (var drive in drives)
        {
            string path = "";
            foreach (string source in Enumerable.Reverse(FindDisk(request, $"{drive["Path"]}")))
                path = Place(request, source, parent: path, copies);
            LabFiles.Store(Local(path, request.Host));
            bool isUsedByGuest = drive == drives[0] || $"{configuration["image"]}" != "";
            drive["Path"] = (isUsedByGuest ? BootDisk(path, request.Host) : null) ?? path;
        }
        bool trust = Environment.GetEnvironmentVariable("HVC_TRUST") == "1";
        return Lab.Post(
                Lab.Query("windows/import-vm", "as_node", request.Host, "source", request.File, "trust", trust),
                configuration,
                Cancel
            )
            .GetProperty("Name")
            .GetString();
    }

    /// <summary>Copies a disk if the request says so, connects it to its parent, and returns its path.</summary>
    string Place(ImportRequest request, string source, string parent, Dictionary<string, string> copies)
    {
        string path = request.Copy ? Join(request.DiskTarget, Leaf(source)) : source,
            local = Local(path, request.Host);
        bool isSharedParent = copies.GetValueOrDefault(local) == source;
        if (request.Copy && !isSharedParent)
        {
            copies[NewDiskFile(path, request.Host)] = source;
            LabFiles.Copy(Local(source, request.Host), local);
        }
        if (parent != "" && ChainAt(path, request.Host) is { Disk.Parent: not null } child)
            child.Reconnect(Full(parent));
        return path;
    }
}
