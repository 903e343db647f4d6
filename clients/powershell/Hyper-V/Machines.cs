// The cmdlets that create, remove and move VMs, and that change their state.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

partial class NewVM
{
    protected override void Run() =>
        EachHost(host =>
        {
            string name = Name ?? "New Virtual Machine";
            if (ShouldProcess(name))
                Work(name, () => Create(name, host));
        });

    VirtualMachine Create(string name, string host)
    {
        var defaults = HostOf(host);
        string folder = Path == null ? defaults.VirtualMachinePath : Join(Full(Path), name),
            path = NewVHDPath ?? VHDPath;
        if (path != null)
            path =
                path == Leaf(path)
                    ? Join(Path == null ? defaults.VirtualHardDiskPath : Join(folder, DiskFolder), path)
                    : Full(path);
        Local(folder, host);
        if (VHDPath != null)
            OpenDisk(path, host);
        if (path != null && Generation == 2 && !VirtualDisk.For(path, 0).IsVhdx)
            throw Invalid("A generation 2 virtual machine needs a disk in the VHDX format.");
        var created = NewVHDPath == null ? null : Checked(VirtualDisk.For(path, (long)NewVHDSizeBytes));
        string file = created == null ? null : NewDiskFile(path, host);
        var settings = Lab.Body(
            "Generation",
            Generation,
            "Path",
            folder,
            "Version",
            Version?.ToString(2),
            "NetworkAdapter0.SwitchName",
            SwitchName ?? "",
            "NetworkAdapter0.IsLegacy",
            BootDevice == PowerShell.BootDevice.LegacyNetworkAdapter ? true : null
        );
        created?.Write(file);
        try
        {
            ChangeDisks(name, () => Add(name, host, path, settings));
        }
        catch (Exception error) when (created != null && error is LabException or IOException)
        {
            LabFiles.Delete(file);
            throw;
        }
        LabFiles.Update(host);
        return Named(name, host);
    }

    void Add(string name, string host, string path, Dictionary<string, object> settings)
    {
        string disk = path == null ? null : BootDisk(path, host);
        Post(
            "add-vm",
            "name",
            name,
            "node",
            host,
            "clustered",
            false,
            "start",
            false,
            "settings",
            settings,
            "memory",
            $"{MemoryStartupBytes ?? 1 << 30} B",
            "disk",
            disk != null,
            "storage",
            disk ?? VolumeOf((string)settings["Path"]),
            "dynamic_disk",
            true
        );
        try
        {
            if (path != null && disk == null)
                Post("add-device", "vm", name, "kind", "HardDrive", "settings", Lab.Body("Path", path));
            if (BootDevice != null)
                BootFrom(Named(name, host), BootDevice.Value);
        }
        catch (LabException)
        {
            Post("remove-vm", "name", name, "keep_disks", true);
            throw;
        }
    }

    void BootFrom(VirtualMachine machine, BootDevice device)
    {
        string wanted = (machine.Generation, $"{device}") switch
        {
            (1, "VHD") => "IDE",
            (1, "NetworkAdapter") => "LegacyNetworkAdapter",
            (1, var same) => same,
            (_, "CD") => "DvdDrive",
            (_, "VHD") => "HardDrive",
            (_, "NetworkAdapter") => "NetworkAdapter",
            _ => throw Invalid($"A generation 2 virtual machine cannot boot from {device}."),
        };
        if (wanted == "DvdDrive")
            Post("add-device", "vm", machine.Name, "kind", wanted);
        var (key, order) =
            machine.Generation == 1
                ? ("Bios.StartupOrder", Part<VMBios>(machine, "bios").StartupOrder.Select(each => $"{each}"))
                : (
                    "Firmware.BootOrder",
                    Part<VMFirmware>(machine, "firmware").BootOrder.Select(each => LabObject.Field(each, "device"))
                );
        Post(
            "set-vm",
            "name",
            machine.Name,
            "settings",
            Lab.Body(key, order.OrderBy(each => !each.StartsWith(wanted)).ToArray())
        );
    }
}

partial class RemoveVM
{
    protected override void Run() =>
        EachMachine(machine =>
        {
            if (!Force && !ShouldContinue($"Are you sure you want to remove virtual machine \"{machine.Name}\"?", ""))
                return;
            bool isClustered = machine.IsClustered;
            if (machine.State is not (VMState.Off or VMState.Saved))
                throw WrongState(machine);
            var configuration = ConfigurationOf(machine);
            ChangeDisks(machine.Name, () => Post("remove-vm", "name", machine.Name, "keep_disks", true));
            LabFiles.DeleteIfUnlisted(configuration, machine.ComputerName);
            if (isClustered)
                Gaps.Report("role-removed-with-vm", machine.Name);
        });
}

partial class VMCmdlet
{
    protected VirtualMachine Named(string name, string host) =>
        All<VirtualMachine>(ViewOn(host)).Find(machine => machine.Name == name);

    /// <summary>Renames a VM. The lab renames only one that is off or saved, so any other is saved meanwhile.</summary>
    protected void Rename(VirtualMachine machine, string newName)
    {
        var state = machine.State;
        string name = machine.Name;
        if (name == newName)
            return;
        LabFiles.Update(machine.ComputerName);
        if (
            !IsSame(name, newName)
            && LabFiles.Entries.Any(entry => entry.Kind == "configuration" && IsSame(entry["VMName"], newName))
        )
            throw LabException.NotEmulated($"A second VM named '{newName}'", "choose another name");
        bool isOn = state is not (VMState.Off or VMState.Saved);
        if (isOn)
            Post("power-vm", "vm", name, "action", "save");
        try
        {
            Post("rename-vm", "vm", name, "new_name", newName);
            name = newName;
        }
        finally
        {
            if (isOn)
                Gaps.Report("saved-for-rename", name);
            if (isOn)
                Post("power-vm", "vm", name, "action", "start");
            if (state == VMState.Paused)
                Post("power-vm", "vm", name, "action", "pause");
        }
        if (machine.IsClustered)
            Gaps.Report("role-renamed-with-vm", name);
    }
}

partial class RenameVM
{
    protected override void Run() => EachMachine(machine => Rename(machine, NewName));
}

partial class MoveVM
{
    protected override void Run() =>
        EachMachine(machine =>
        {
            string to = Computer.Resolve(DestinationHost);
            Fetch<VMHost>("vm-host", to);
            if (IsSame(to, machine.ComputerName))
                throw Invalid($"The virtual machine '{machine.Name}' is on {to} already.");
            if (machine.IsClustered)
                Gaps.Report("move-of-clustered-vm", machine.Name);
            if (IncludeStorage && DestinationStoragePath == null)
                throw LabException.NotEmulated("Move-VM -IncludeStorage without -DestinationStoragePath");
            string folder = DestinationStoragePath == null ? machine.Path : Full(DestinationStoragePath);
            if (!WindowsPath.IsShared(folder) && !IsOnShare(folder))
                throw LabException.NotEmulated(
                    "Moving a VM whose files are on a local drive",
                    @"give -DestinationStoragePath a path in C:\ClusterStorage"
                );
            MoveStorage(machine);
            Post("move", "vm", machine.Name, "to", to, "type", machine.State == VMState.Running ? "live" : null);
            return Named(machine.Name, to);
        });
}

/// <summary>
/// A cmdlet that changes the state of VMs. Its `settings` name the action, which a switch may replace.
/// </summary>
public abstract class PowerCmdlet : VMCmdlet
{
    protected override void Run() => EachMachine(machine => Power(machine));

    protected void Power(VirtualMachine machine)
    {
        string action = (string)Changes()["action"];
        if (action == "start" && LabFiles.TryUpdate(machine.ComputerName))
            LabFiles.StoreMissing(entry => entry["VMName"] == machine.Name);
        if (action == "start" && machine.State is (VMState.Off or VMState.Saved))
            foreach (var drive in machine.HardDrives.Where(drive => drive.Path != null && !IsOnCluster(drive.Path)))
            {
                if (!File.Exists(Local(drive.Path, machine.ComputerName)))
                    throw NotFound(
                        $"'{machine.Name}' failed to start. Attachment '{drive.Path}' could not be found: The system cannot find the file specified. (0x80070002)"
                    );
                OpenDisk(drive.Path, machine.ComputerName);
                if (IsOnShare(drive.Path))
                    Gaps.Report("vm-outlives-share", machine.Name);
                string file = UseOf(drive.Path, machine.ComputerName)?.Local;
                if (
                    LabFiles.Entries.FirstOrDefault(entry => file != null && entry.Local == file && entry.InUse)
                        is { } other
                    && drive.SupportPersistentReservations != true
                )
                    throw new LabException(
                        $"'{machine.Name}' failed to start, because {other["VMName"]} uses '{drive.Path}'.",
                        "ObjectInUse",
                        ErrorCategory.ResourceBusy
                    );
            }
        if (action == "resume" && machine.State == VMState.PausedCritical)
            Post("resume-vm", "vm", machine.Name);
        else if (Lab.HasNote(Post("power-vm", "vm", machine.Name, "action", action), "unchanged"))
            WriteWarning("The virtual machine is already in the specified state.");
        else if (action == "start" && BootDiskOf(machine) is { } disk)
            LabFiles.MarkWritten(disk);
    }

    static LabFiles.Entry BootDiskOf(VirtualMachine machine) =>
        LabFiles.Entries.FirstOrDefault(entry =>
            entry is { Kind: "disk", Local: not null }
            && entry["VMName"] == machine.Name
            && entry["device"] == "HardDrive0"
        );

    /// <summary>Waits as -For and -Timeout say.</summary>
    protected void Await(VirtualMachine machine)
    {
        if ($"{Bound("For")}" is not ("" or "Heartbeat"))
            throw LabException.NotEmulated($"Waiting for {Bound("For")}", "a guest reports only its heartbeat");
        Gaps.ReportMarked(LabObject.Row(machine), "Heartbeat");
        if (
            !WaitUntil(
                () => $"{machine.Heartbeat}".StartsWith("Ok"),
                Bound("Timeout") is int seconds and >= 0 ? seconds : null
            )
        )
            throw new LabException(
                $"'{machine.Name}' had no heartbeat within the timeout.",
                "OperationTimeout",
                ErrorCategory.OperationTimeout
            );
    }
}

partial class RestartVM
{
    protected override void Run() =>
        EachMachine(machine =>
        {
            if (!Force && !ShouldContinue($"Are you sure you want to restart virtual machine \"{machine.Name}\"?", ""))
                return;
            if (machine.State != VMState.Running)
                throw WrongState(machine);
            foreach (string action in $"{Type}" == "Reboot" ? new[] { "shut-down", "start" } : new[] { "reset" })
                Post("power-vm", "vm", machine.Name, "action", action);
            if (Wait)
                Await(machine);
        });
}

partial class WaitVM
{
    protected override void Run() => EachMachine(Await);
}
