// The cmdlets that add and remove disks and shared volumes, and that redirect access to a volume.
using System;
using System.Linq;
using HvCluster;

namespace Microsoft.FailoverClusters.PowerShell;

partial class AddClusterDiskCommand
{
    protected override void Run()
    {
        foreach (var given in InputObject)
        {
            var disk =
                given.BaseObject as ClusterDiskInfo
                ?? Available(
                    DiskNumber(given) ?? throw Invalid($"'{given}' is not from Get-ClusterAvailableDisk or Get-Disk.")
                );
            Act(disk, "adding the disk", () => Add(disk));
        }
    }

    void Add(ClusterDiskInfo disk)
    {
        var resource = AddDisk(disk);
        LabObject.MarkState(resource, "added-disk-is-online");
        WriteObject(resource);
    }

    ClusterDiskInfo Available(string number) =>
        Values<ClusterDiskInfo>("available-disks").Find(disk => Is(disk, "Number", number))
        ?? throw Invalid(
            $"Disk {number} is local or in use. Get-ClusterAvailableDisk lists the disks that can be added."
        );
}

partial class AddClusterSharedVolumeCommand
{
    protected override void Run()
    {
        foreach (var disk in Name != null ? Find<ClusterResource>(Name) : new() { Target<ClusterResource>(null) })
            Act(
                disk,
                "adding to Cluster Shared Volumes the disk",
                () =>
                {
                    string name = disk.Name;
                    bool hasUnusedSpace = Is(disk, "has_small_partition", true);
                    Post("add-volume", "disk", name);
                    if (hasUnusedSpace)
                        Gaps.Report("volume-fills-lun", name);
                    WriteObject(One<ClusterSharedVolume>(name));
                }
            );
    }
}

partial class RemoveClusterSharedVolumeCommand
{
    protected override void Run()
    {
        foreach (
            var volume in Name != null ? Find<ClusterSharedVolume>(Name) : new() { Target<ClusterSharedVolume>(null) }
        )
            if (ShouldProcess(volume.Name))
                Act(
                    volume,
                    "removing the Cluster Shared Volume",
                    () =>
                    {
                        string name = volume.Name;
                        Post("remove-volume", "volume", name);
                        WriteObject(One<ClusterResource>(name));
                    }
                );
    }
}

/// <summary>The base of Suspend-ClusterResource and Resume-ClusterResource.</summary>
public abstract class RedirectionCmdlet : ClusterCmdlet
{
    protected static LabException NoMaintenanceMode(object resource) =>
        LabException.NotEmulated(
            $"Maintenance mode for '{resource}'",
            "use -RedirectedAccess on a shared volume, or Stop-ClusterResource"
        );

    /// <summary>
    /// Returns the shared volume to act on. Throws unless `path` is null, its folder or its volume GUID path.
    /// </summary>
    protected ClusterSharedVolume VolumeAt(string name, string path)
    {
        var volume = TargetVolume(name) ?? throw NoMaintenanceMode(Target<ClusterResource>(name));
        var info = volume.SharedVolumeInfo.Single();
        bool IsPath(string known) =>
            string.Equals(known?.TrimEnd('\\'), path.TrimEnd('\\'), StringComparison.OrdinalIgnoreCase);
        if (string.IsNullOrEmpty(path) || IsPath(info.FriendlyVolumeName) || IsPath(info.Partition?.Name))
            return volume;
        throw Invalid($"The resource '{volume}' has no volume '{path}'. Its volume is {info.FriendlyVolumeName}.");
    }
}

partial class SuspendClusterResourceCommand
{
    protected override void Run()
    {
        var volume = VolumeAt(Name, VolumeName);
        if (!RedirectedAccess)
            throw NoMaintenanceMode(volume);
        if (ShouldProcess(volume.Name))
            Act(volume, "turning on redirected access for", "redirect-volume", "volume", volume.Name);
    }
}

partial class ResumeClusterResourceCommand
{
    protected override void Run()
    {
        var volume = VolumeAt(Name, VolumeName);
        Act(volume, "turning off redirected access for", "redirect-volume", "volume", volume.Name, "redirected", false);
    }
}
