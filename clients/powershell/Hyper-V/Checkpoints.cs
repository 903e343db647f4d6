using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

/// <summary>The base of the cmdlets that act on checkpoints.</summary>
public abstract class SnapshotCmdlet : VMCmdlet
{
    protected List<VMSnapshot> Of(string host, string machine) =>
        Fetch<VMSnapshot>("vm-snapshots", host).FindAll(each => each.VMName == machine);

    /// <summary>Returns a checkpoint as it is now, because it may have been renamed.</summary>
    protected VMSnapshot Current(VMSnapshot snapshot) =>
        Of(snapshot.ComputerName, snapshot.VMName).Find(other => other.Id == snapshot.Id)
        ?? throw NotFound("Unable to find a snapshot matching the given criteria.");

    /// <summary>The checkpoints that the cmdlet's parameters or its input specify, oldest first.</summary>
    protected List<VMSnapshot> Snapshots =>
        Has("VMSnapshot")
            ? Items(Given).Cast<VMSnapshot>().ToList()
            : Machines
                .SelectMany(machine =>
                    Match(
                        Of(machine.ComputerName, machine.Name),
                        Has("Name") ? Items(Bound("Name")) : null,
                        _ => NotFound("Unable to find a snapshot matching the given criteria.")
                    )
                )
                .ToList();

    /// <summary>Runs `work` for each checkpoint that the user confirms, and returns it if -Passthru is given.</summary>
    protected void Each(IEnumerable<VMSnapshot> snapshots, Action<VMSnapshot> work)
    {
        foreach (var snapshot in snapshots.Where(each => ShouldProcess($"{each.Name} of {each.VMName}")))
            Work(
                snapshot,
                () =>
                {
                    work(snapshot);
                    return Passed(snapshot);
                }
            );
    }

    /// <summary>Returns the file which says that Hyper-V would have stored no memory in a checkpoint.</summary>
    protected static string OffNote(VMSnapshot snapshot) => Path.Join(WindowsPath.Root, $".off-{snapshot.Id}");
}

partial class GetVMSnapshot
{
    protected override void Run()
    {
        var found =
            ChildOf != null ? Children
            : ParentOf != null ? Parents
            : Snapshots;
        WriteObject(found.Where(snapshot => Like(snapshot.SnapshotType, Bound("SnapshotType"))), true);
    }

    List<VMSnapshot> Parents
    {
        get
        {
            Guid? id = ParentOf switch
            {
                VMSnapshot child => Current(child).ParentSnapshotId,
                VirtualMachine machine => machine.ParentSnapshotId,
                _ => throw Invalid("-ParentOf takes a virtual machine or a checkpoint."),
            };
            return Of(Property(ParentOf, "ComputerName"), Property(ParentOf, "VMName"))
                .FindAll(parent => parent.Id == id && Like(parent.Name, Name));
        }
    }

    List<VMSnapshot> Children =>
        Of(ChildOf.ComputerName, ChildOf.VMName)
            .FindAll(child => child.ParentSnapshotId == ChildOf.Id && Like(child.Name, Name));
}

partial class CheckpointVM
{
    protected override void Run()
    {
        foreach (var machine in Machines.Where(each => ShouldProcess(each.Name)))
            Work(
                machine,
                () =>
                {
                    Post(
                        "take-checkpoint",
                        "vm",
                        machine.Name,
                        "name",
                        SnapshotName ?? $"{machine.Name} - ({DateTime.Now:M/d/yyyy - h:mm:ss tt})"
                    );
                    var taken = Of(machine.ComputerName, machine.Name)[^1];
                    if (machine.State == VMState.Off || machine.CheckpointType != CheckpointType.Standard)
                        File.WriteAllText(OffNote(taken), "");
                    return Passed(taken);
                }
            );
    }
}

partial class RestoreVMSnapshot
{
    protected override void Run() =>
        Each(
            Snapshots,
            snapshot =>
            {
                // Hyper-V gives the VM the state of the checkpoint, but starts none that was stopped.
                bool wasRunning = Find(snapshot).Exists(machine => machine.State == VMState.Running),
                    isOff = File.Exists(OffNote(snapshot));
                var result = Post(
                    "restore-checkpoint",
                    "vm",
                    snapshot.VMName,
                    "name",
                    Current(snapshot).Name,
                    "start",
                    !isOff
                );
                if (!isOff)
                    Gaps.Report("checkpoint-without-memory", snapshot.VMName);
                if (Lab.HasNote(result, "partly-restored"))
                    Gaps.Report("devices-are-not-restored", snapshot.VMName);
                if (!isOff && !wasRunning)
                    Post("power-vm", "vm", snapshot.VMName, "action", "save");
            }
        );
}

partial class RenameVMSnapshot
{
    protected override void Run()
    {
        foreach (var snapshot in Snapshots.Where(snapshot => ShouldProcess($"{snapshot.Name} of {snapshot.VMName}")))
            Work(
                snapshot,
                () =>
                {
                    Post(
                        "rename-checkpoint",
                        "vm",
                        snapshot.VMName,
                        "name",
                        Current(snapshot).Name,
                        "new_name",
                        NewName
                    );
                    return Passed(Current(snapshot));
                }
            );
    }
}

partial class RemoveVMSnapshot
{
    protected override void Run() =>
        Each(
            Snapshots,
            snapshot =>
            {
                bool wentWithParent =
                    IncludeAllChildSnapshots
                    && !Of(snapshot.ComputerName, snapshot.VMName).Exists(other => other.Id == snapshot.Id);
                if (!wentWithParent)
                    Post(
                        "remove-checkpoint",
                        "vm",
                        snapshot.VMName,
                        "name",
                        Current(snapshot).Name,
                        "subtree",
                        IncludeAllChildSnapshots.IsPresent
                    );
                File.Delete(OffNote(snapshot));
            }
        );
}

partial class ExportVMSnapshot
{
    protected override void Run() =>
        Each(
            Snapshots,
            snapshot =>
            {
                foreach (var machine in Find(snapshot))
                    Export(machine, Path, snapshot.Id);
                if (LabObject.Field(Current(snapshot), "settings_differ") == "True")
                    Gaps.Report("checkpoint-export-settings", snapshot.Name);
            }
        );
}
