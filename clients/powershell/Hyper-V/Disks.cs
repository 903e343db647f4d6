// The cmdlets for VHD and VHDX files.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Text.Json;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

/// <summary>The base of the cmdlets that act on the disk files of -Path.</summary>
public abstract class DiskCmdlet : VMCmdlet
{
    /// <summary>
    /// Runs `work` for each host and path that the user confirms. It returns the path of the disk to output, or null.
    /// </summary>
    protected void EachDisk(Func<string, string, string> work) =>
        EachHost(host =>
        {
            foreach (string path in Items(Bound("Path")).Cast<string>().Where(ShouldProcess))
                Work(
                    path,
                    () =>
                        work(Full(path), host) is string result && (this is NewVHD || IsOn("Passthru"))
                            ? Describe(result, host)
                            : null
                );
        });

    protected VirtualHardDisk Describe(string path, string host)
    {
        var use = UseOf(path, host, onlyReads: true);
        string local = Local(path, host);
        if (
            !File.Exists(local)
            || !VirtualDisk.HasExtension(local)
            || (path.StartsWith(@"\\?\") && !Like(use?["ComputerName"], host))
        )
            throw Invalid($"'{path}' is not an existing virtual hard disk file.");
        if (use != null && use["Checkpoints"] != "0")
            Gaps.Report("no-avhdx", use["VMName"]);
        var disk = VirtualDisk.Read(local);
        return LabObject.From<VirtualHardDisk>(
            JsonSerializer.SerializeToElement(
                new Dictionary<string, object>
                {
                    ["ComputerName"] = host,
                    ["Path"] = path,
                    ["VhdFormat"] = disk.IsVhdx ? VhdFormat.VHDX : VhdFormat.VHD,
                    ["VhdType"] =
                        disk.IsFixed ? VhdType.Fixed
                        : disk.Parent == null ? VhdType.Dynamic
                        : VhdType.Differencing,
                    ["FileSize"] = new FileInfo(local).Length,
                    ["Size"] = disk.Size,
                    ["MinimumSize"] = null,
                    ["LogicalSectorSize"] = disk.LogicalSector,
                    ["PhysicalSectorSize"] = disk.PhysicalSector,
                    ["BlockSize"] = disk.IsFixed ? 0 : disk.BlockSize,
                    ["ParentPath"] = new DiskChain(path, host, disk).ParentPath(),
                    ["DiskIdentifier"] = disk.Id.ToString().ToUpperInvariant(),
                    ["FragmentationPercentage"] = 0,
                    ["Alignment"] = 1,
                    ["Attached"] = use?.InUse ?? false,
                    ["DiskNumber"] = null,
                }
            )
        );
    }

    protected static LabException InUse(string path) =>
        new(
            $"'{path}': The process cannot access the file because it is being used by another process. (0x80070020)",
            "ObjectInUse",
            ErrorCategory.ResourceBusy
        );
}

partial class GetVHD
{
    protected override void Run()
    {
        foreach (var drive in Find(VMId).SelectMany(machine => machine.HardDrives).Where(each => each.Path != null))
            Work(drive.Path, () => Describe(drive.Path, drive.ComputerName));
        if (Path != null)
            EachHost(host =>
            {
                foreach (string given in Path)
                    Work(given, () => Expand(Full(given), host).Select(path => Describe(path, host)).ToList());
            });
    }

    IEnumerable<string> Expand(string path, string host) =>
        path.AsSpan().ContainsAny('*', '?') && !path.StartsWith(@"\\?\")
            ? GetResolvedProviderPathFromPSPath(WindowsPath.ToLocal(path, host), out _)
                .Where(VirtualDisk.HasExtension)
                .Select(each => WindowsPath.FromLocal(each, host))
            : [path];
}

partial class TestVHD
{
    protected override void Run() =>
        EachHost(host =>
        {
            foreach (string path in Path)
                Work(path, () => OpenDisk(path, host) != null);
        });
}

partial class NewVHD
{
    protected override void Run() =>
        EachDisk(
            (path, host) =>
            {
                var disk = VirtualDisk.For(path, (long)SizeBytes) with { IsFixed = Fixed };
                if (ParentPath != null)
                {
                    var parent = ChainAt(ParentPath, host).Open()[0];
                    if (parent.Disk.IsVhdx != disk.IsVhdx)
                        throw Invalid("A differencing disk must have the format of its parent.");
                    disk = disk with
                    {
                        Parent = parent.LocatorFor(path),
                        BlockSize = 2 << 20,
                        Size = Math.Max(parent.Disk.Size, disk.Size),
                        LogicalSector = parent.Disk.LogicalSector,
                        PhysicalSector = parent.Disk.PhysicalSector,
                    };
                }
                if (BlockSizeBytes != 0)
                    disk = disk with { BlockSize = (int)BlockSizeBytes };
                if (LogicalSectorSizeBytes != 0)
                    disk = disk with { LogicalSector = (int)LogicalSectorSizeBytes };
                if (PhysicalSectorSizeBytes != 0)
                    disk = disk with { PhysicalSector = (int)PhysicalSectorSizeBytes };
                bool isValid = disk.IsVhdx
                    ? disk
                        is {
                            BlockSize: >= 1 << 20 and <= 256 << 20,
                            LogicalSector: 512 or 4096,
                            PhysicalSector: 512 or 4096
                        }
                        && int.IsPow2(disk.BlockSize)
                    : disk is { BlockSize: 512 << 10 or 2 << 20, LogicalSector: 512, PhysicalSector: 512 };
                if (!isValid)
                    throw Invalid("This format does not allow that block size or sector size.");
                string file = NewDiskFile(path, host);
                Checked(disk).Write(file);
                LabFiles.StoreNew(file);
                return path;
            }
        );
}

partial class SetVHD
{
    protected override void Run() =>
        EachDisk(
            (path, host) =>
            {
                if (UseOf(path, host) is { InUse: true })
                    throw InUse(path);
                var child = ChainAt(path, host);
                if (child.Disk.Parent == null)
                    throw Invalid($"'{path}' is not a differencing disk.");
                var parents = ChainAt(ParentPath, host).Open();
                var parent = parents[0];
                if (parents.Exists(each => WindowsPath.ForAllHosts(each.Local) == WindowsPath.ForAllHosts(child.Local)))
                    throw Invalid($"'{path}' cannot depend on itself.");
                if (
                    parent.Disk.IsVhdx != child.Disk.IsVhdx
                    || parent.Disk.LogicalSector != child.Disk.LogicalSector
                    || parent.Disk.Size > child.Disk.Size
                )
                    throw Invalid(
                        "A differencing disk must have the format and the logical sector size of its parent, and at least its size."
                    );
                if (!IgnoreIdMismatch)
                    child.RequireChildOf(parent);
                child.SetParent(parent);
                if (UseOf(path, host)?.Kind == "disk" && !child.Disk.IsChildOf(parent.Disk))
                    Gaps.Report("disk-keeps-old-parent-data", path);
                return path;
            }
        );
}

partial class ResizeVHD
{
    protected override void Run() =>
        EachDisk(
            (path, host) =>
            {
                var (disk, use) = (ChainAt(path, host).Open(toResize: true)[0].Disk, UseOf(path, host));
                if ((long)SizeBytes == disk.Size)
                    return path;
                if (use is { InUse: true } && !(disk.IsVhdx && use["ControllerType"] == "SCSI"))
                    throw InUse(path);
                if ((long)SizeBytes < disk.Size)
                    throw LabException.NotEmulated("Shrinking a disk", "the lab does not read its partitions");
                var grown = Checked(disk with { Size = (long)SizeBytes });
                if (use?.Kind == "disk")
                    Post("grow-vhd", "path", use["Path"], "size", $"{grown.Size} B");
                if (use?.Kind != "disk" || use.IsExternal)
                    grown.Rewrite(Local(path, host));
                FileSystems.ReportIfTooLarge(Local(path, host));
                return path;
            }
        );
}

partial class OptimizeVHD
{
    protected override void Run() =>
        EachDisk(
            (path, host) =>
            {
                var (disk, use) = (OpenDisk(path, host), UseOf(path, host));
                if (use is { InUse: true })
                    throw InUse(path);
                if (disk.IsFixed)
                    throw Invalid($"'{path}' is a fixed disk, which cannot be compacted.");
                if (Like(Bound("Mode"), "Retrim"))
                    throw Invalid($"-Mode Retrim needs '{path}' to be mounted read-only. Use another mode.");
                if (use?.Kind != "disk")
                    disk.Rewrite(Local(path, host)); // the array stores no empty block
                return path;
            }
        );
}

partial class ConvertVHD
{
    protected override void Run() =>
        EachDisk(
            (path, host) =>
            {
                var (source, use) = (OpenDisk(path, host), UseOf(path, host, onlyReads: !DeleteSource));
                if (use is { InUse: true })
                    throw InUse(path);
                if (source.Parent != null || VHDType == VhdType.Differencing)
                    throw LabException.NotEmulated("Converting from or to a differencing disk");
                string target = Full(DestinationPath),
                    file = NewDiskFile(target, host),
                    local = Local(path, host);
                var disk = Checked(
                    VirtualDisk.For(target, source.Size) with
                    {
                        IsFixed = Has("VHDType") ? VHDType == VhdType.Fixed : source.IsFixed,
                    }
                );
                if (source.IsVhdx && disk.IsVhdx)
                    disk = disk with { LogicalSector = source.LogicalSector, PhysicalSector = source.PhysicalSector };
                if (disk.LogicalSector != source.LogicalSector)
                    throw Invalid(
                        $"'{path}' has logical sectors of {source.LogicalSector} bytes, which the VHD format does not allow. Convert it to a .vhdx file."
                    );
                LabFiles.Fill(local);
                disk.WriteFrom(local, file);
                LabFiles.StoreNew(file);
                if (DeleteSource)
                    LabFiles.Delete(local);
                return target;
            }
        );
}
