// The cmdlets that copy or move the files of a VM.
using System;
using System.Collections;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text.Json.Nodes;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

partial class VMCmdlet
{
    protected const string DiskFolder = "Virtual Hard Disks",
        ConfigurationFolder = "Virtual Machines";

    /// <summary>
    /// Writes a VM's settings and disks, or those of a checkpoint, to a new folder in `path` on its host.
    /// </summary>
    protected void Export(VirtualMachine machine, string path, Guid? checkpoint = null)
    {
        string host = machine.ComputerName,
            folder = Join(Full(path), machine.Name),
            local = Local(folder, host);
        string settings = Local(Join(folder, ConfigurationFolder), host);
        if (Directory.Exists(settings) && Directory.EnumerateFiles(settings).Any())
            throw Exists(folder);
        var original = ConfigurationOf(machine);
        var configuration = JsonNode.Parse(original["text"]);
        bool IsNewer(HardDiskDrive drive) =>
            checkpoint != null
            && drive.Path != null
            && UseOf(drive.Path, host) is { Kind: "disk" } disk
            && !disk["CheckpointIds"].Contains($"{checkpoint}");
        foreach (var drive in machine.HardDrives.Where(IsNewer))
            configuration["devices"].AsObject().Remove(LabObject.Field(drive, "device"));
        // Without their old folders, an import cannot mistake the VM's own disks for missing copies.
        foreach (var (device, values) in configuration["devices"].AsObject())
            if (device.StartsWith("HardDrive"))
                values["Path"] = Leaf($"{values["Path"]}");
        if (checkpoint != null)
            configuration["checkpoints"] = new JsonArray();
        var disks = machine
            .HardDrives.Where(drive => drive.Path != null && !IsNewer(drive))
            .SelectMany(drive => ChainAt(drive.Path, host).Open())
            .ToList();
        string Exported(string source) => Join(folder, DiskFolder, Leaf(source));
        // A new folder keeps other users from the disks and the configuration, also while these are written.
        WindowsPath.RequireValidNames(local);
        Directory.CreateDirectory(local, UnixFileMode.UserRead | UnixFileMode.UserWrite | UnixFileMode.UserExecute);
        var copies = disks
            .Select(disk => disk.Path)
            .Distinct()
            .Select(source => (source, target: NewDiskFile(Exported(source), host)))
            .ToList();
        if (copies.DistinctBy(each => each.target).Count() < copies.Count)
            throw Invalid($"Two disks of '{machine.Name}' have the same file name.");
        var stored = copies.FindAll(copy => UseOf(copy.source, host)?.Kind == "disk");
        try
        {
            foreach (
                var ofOneVm in stored.GroupBy(copy =>
                    UseOf(copy.source, host)["VMName"] == machine.Name ? "" : copy.source
                )
            )
                LabFiles.Download(
                    ofOneVm.Select(copy => (UseOf(copy.source, host), copy.target)).ToList(),
                    ofOneVm.Key == "" ? checkpoint : null
                );
            foreach (var (source, target) in copies.Except(stored))
                LabFiles.Copy(Local(source, host), target);
            foreach (var child in disks.Where(each => each.Disk.Parent != null))
                ChainAt(Exported(child.Path), host).Reconnect(Exported(child.ParentPath()));
            copies.ForEach(copy => LabFiles.StoreAll(copy.target));
        }
        catch (Exception error) when (error is LabException or IOException)
        {
            copies.ForEach(copy => LabFiles.Delete(copy.target));
            throw;
        }
        Directory.CreateDirectory(System.IO.Path.Join(local, "Snapshots"));
        Directory.CreateDirectory(settings);
        // The configuration comes last, so that an incomplete export cannot be imported.
        File.WriteAllText(System.IO.Path.Join(settings, Leaf(original["Path"])), configuration.ToString());
        ReportLosses(configuration);
    }

    /// <summary>Reports what a VM had that its exported files lack.</summary>
    protected static void ReportLosses(JsonNode configuration)
    {
        if (configuration["checkpoints"] is JsonArray { Count: > 0 })
            Gaps.Report("export-without-checkpoints", $"{configuration["name"]}");
        foreach (var omitted in configuration["omitted"] as JsonArray ?? [])
            Gaps.Report("export-incomplete", $"{configuration["name"]}, {omitted}");
    }

    protected static LabFiles.Entry ConfigurationOf(VirtualMachine machine)
    {
        LabFiles.Update(machine.ComputerName);
        return LabFiles.Entries.First(each => each.Kind == "configuration" && each["VMId"] == machine.Id.ToString());
    }

    /// <summary>Moves the files that the parameters of Move-VMStorage or Move-VM name.</summary>
    protected void MoveStorage(VirtualMachine machine)
    {
        string host = machine.ComputerName,
            all = Bound("DestinationStoragePath") is string given ? Full(given) : null;
        var settings = new Dictionary<string, object>();
        foreach (
            var (key, parameter) in new[]
            {
                ("Path", "VirtualMachinePath"),
                ("SnapshotFileLocation", "SnapshotFilePath"),
                ("SmartPagingFilePath", "SmartPagingFilePath"),
            }
        )
            if ((Bound(parameter) as string ?? all) is string folder)
                Local((string)(settings[key] = Full(folder)), host);
        // The smart paging file follows the configuration unless it has a folder of its own.
        if (
            IsSame(machine.SmartPagingFilePath, machine.Path)
            && Equals(settings.GetValueOrDefault("SmartPagingFilePath"), settings.GetValueOrDefault("Path"))
        )
            settings.Remove("SmartPagingFilePath");
        var wanted = Items(Bound("Vhds"))
            .Cast<Hashtable>()
            .Select(each =>
                each.Cast<DictionaryEntry>()
                    .ToDictionary(
                        entry => $"{entry.Key}",
                        entry => Full($"{entry.Value}"),
                        StringComparer.OrdinalIgnoreCase
                    )
            )
            .Select(each =>
                (
                    Drive: machine.HardDrives.FirstOrDefault(drive =>
                        IsSame(drive.Path, each.GetValueOrDefault("SourceFilePath"))
                    ) ?? throw Invalid($"Each entry of -Vhds needs the SourceFilePath of a disk of '{machine.Name}'."),
                    To: each.GetValueOrDefault("DestinationFilePath")
                        ?? throw Invalid("Each entry of -Vhds needs a DestinationFilePath.")
                )
            );
        if (all != null)
            wanted = machine
                .HardDrives.Where(drive => drive.Path != null)
                .Select(drive => (drive, Join(all, DiskFolder, Leaf(drive.Path))));
        var moves = wanted.Where(move => !IsSame(move.Drive.Path, move.To)).ToList();
        foreach (var (drive, to) in moves)
        {
            if (
                !System
                    .IO.Path.GetExtension(to)
                    .Equals(System.IO.Path.GetExtension(drive.Path), StringComparison.OrdinalIgnoreCase)
            )
                throw Invalid($"'{to}' must have the extension of '{drive.Path}'.");
            OpenDisk(drive.Path, host);
            NewDiskFile(to, host);
        }
        // The array has data of every VM. Without a first disk, that data follows the configuration.
        string volume = VolumeOf((string)settings.GetValueOrDefault("Path", ""));
        bool movesAll =
            all != null
            || !machine.HardDrives.Any(drive =>
                drive.Path != null
                && (WindowsPath.IsShared(drive.Path) || UseOf(drive.Path, host) is { IsExternal: true })
            );
        var configuration = ConfigurationOf(machine);
        MoveDisks(machine, moves);
        if (movesAll && volume != "" && !IsSame(volume, ConfigurationOf(machine)["Volume"]))
            Post("move-storage", "vm", machine.Name, "to", volume);
        if (settings.Count > 0)
            Post("set-vm", "name", machine.Name, "settings", settings);
        LabFiles.DeleteIfUnlisted(configuration, host);
    }

    /// <summary>Moves the disks one by one. After a failure, a warning names those that have moved.</summary>
    void MoveDisks(VirtualMachine machine, List<(HardDiskDrive Drive, string To)> moves)
    {
        var moved = new List<string>();
        try
        {
            foreach (var (drive, to) in moves)
            {
                MoveDisk(machine, drive, to);
                moved.Add($"'{to}'");
            }
        }
        catch (LabException) when (moved.Count > 0)
        {
            WriteWarning(
                $"Only {moved.Count} of {moves.Count} disks of '{machine.Name}' moved: {string.Join(", ", moved)}. "
                    + "Run the command again for the others once the error is resolved."
            );
            throw;
        }
    }

    void MoveDisk(VirtualMachine machine, HardDiskDrive drive, string to)
    {
        string host = machine.ComputerName,
            from = drive.Path;
        var chain = ChainAt(from, host).Open();
        var moved = chain[0].Disk with { Parent = chain.ElementAtOrDefault(1)?.LocatorFor(to) };
        if (UseOf(from, host) is { Kind: "disk" } disk)
        {
            LabFiles.Remember(disk, moved);
            Post("move-vhd", "path", disk["Path"], "to", WindowsPath.ForAllHosts(Local(to, host)));
            LabFiles.DeleteIfUnlisted(disk, host);
            if (!IsOnCluster(to))
                moved.Write(Local(to, host)); // the file of an external disk has its type and its parent
            if (IsOnCluster(to) && !IsOnCluster(from) && (moved.IsFixed || moved.Parent != null))
                Gaps.Report("moved-disk-dynamic", to);
            return;
        }
        LabFiles.Copy(Local(from, host), Local(to, host));
        if (moved.Parent != null)
            moved.Rewrite(Local(to, host));
        LabFiles.Store(Local(to, host));
        try
        {
            Post("set-vm", "name", machine.Name, "settings", Lab.Body($"{LabObject.Field(drive, "device")}.Path", to));
        }
        catch (LabException)
        {
            LabFiles.Delete(Local(to, host));
            throw;
        }
        File.Delete(Local(from, host));
    }

    protected static bool IsSame(string one, string other) =>
        string.Equals(one, other, StringComparison.OrdinalIgnoreCase);
}

partial class ExportVM
{
    protected override void Run() => EachMachine(machine => Export(machine, Path));
}

partial class MoveVMStorage
{
    protected override void Run() => EachMachine(MoveStorage);
}
