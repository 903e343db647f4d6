// How the cmdlets find the files that their parameters name.
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using HvCluster;

namespace Microsoft.HyperV.PowerShell.Commands;

partial class VMCmdlet
{
    readonly List<string> external = [];

    /// <summary>
    /// Returns the full Windows path for a parameter. A path outside the lab's drives stays a real one.
    /// </summary>
    protected string Full(string path)
    {
        string extension = System.IO.Path.GetExtension(path).ToLowerInvariant();
        if (extension == ".vhds")
            throw LabException.NotEmulated("A VHD Set", "a virtual disk belongs to one VM");
        if (extension == ".vhdpmem")
            throw LabException.NotEmulated("A persistent memory disk");
        if (path.StartsWith(@"\\"))
            return path;
        // A drive may exist only on the VM's host, or be one that this session has mapped.
        bool isMapped = SessionState
            .Drive.GetAll()
            .Any(drive =>
                path.StartsWith(drive.Name + ":", System.StringComparison.OrdinalIgnoreCase)
                && !IsSame(WindowsPath.FromLocal(drive.Root), drive.Name + @":\")
            );
        if (WindowsPath.IsRooted(path) && !isMapped)
            return path[..2].ToUpperInvariant()
                + System.IO.Path.GetFullPath("/" + path[2..].Replace('\\', '/').Trim('/')).Replace('/', '\\');
        try
        {
            return WindowsPath.FromLocal(GetUnresolvedProviderPathFromPSPath(path));
        }
        catch (System.Management.Automation.DriveNotFoundException error)
        {
            throw NotFound(error.Message);
        }
    }

    /// <summary>
    /// Returns the real path of a file or folder as `host` finds it. Throws if its drive, volume or share is
    /// unavailable.
    /// </summary>
    protected string Local(string path, string host)
    {
        try
        {
            return WindowsPath.ToLocal(Full(path), host);
        }
        catch (DirectoryNotFoundException error)
        {
            throw error.InnerException ?? NotFound(error.Message);
        }
    }

    /// <summary>
    /// Runs `change`, after which the external disks that a VM has lost, or has failed to get, are ordinary files
    /// again.
    /// </summary>
    protected void ChangeDisks(string name, System.Action change)
    {
        LabFiles.TryUpdate(Lab.Node);
        external.AddRange(
            LabFiles.Entries.Where(entry => entry.IsExternal && entry["VMName"] == name).Select(entry => entry.Local)
        );
        try
        {
            change();
        }
        finally
        {
            string[] files = external.ToArray();
            external.Clear();
            foreach (string file in files)
                LabFiles.Reclaim(file);
        }
    }

    /// <summary>Within `ChangeDisks`, does what `LabFiles.StoreForBoot` does.</summary>
    protected string BootDisk(string path, string host)
    {
        external.Add(Local(path, host));
        return LabFiles.StoreForBoot(external[^1]);
    }

    /// <summary>Returns the folder of the shared volume that a path is on, or "".</summary>
    protected static string VolumeOf(string path) =>
        WindowsPath.IsShared(path) ? string.Join('\\', path.Split('\\')[..3]) : "";

    protected static bool IsOnShare(string path) => path.StartsWith(@"\\") && !IsOnCluster(path);

    /// <summary>Returns true for a path on a shared volume, or on the LUN of one VM.</summary>
    protected static bool IsOnCluster(string path) => WindowsPath.IsShared(path) || path.StartsWith(@"\\?\Volume{");

    protected static string Join(params string[] parts) =>
        string.Join(parts[0].StartsWith('/') ? '/' : '\\', System.Array.ConvertAll(parts, each => each.TrimEnd('\\')));

    protected static string Leaf(string path) => path[(path.LastIndexOfAny(['\\', '/']) + 1)..];

    protected static LabException NotFound(string message) =>
        new(message, "ObjectNotFound", ErrorCategory.ObjectNotFound);

    protected static LabException Exists(string path) =>
        new($"'{path}': The file exists. (0x80070050)", "ObjectExists", ErrorCategory.ResourceExists);

    /// <summary>
    /// Returns the real path for a new disk file, whose folder it creates. Throws if the path is taken or not that of a
    /// disk.
    /// </summary>
    protected string NewDiskFile(string path, string host)
    {
        if (!VirtualDisk.HasExtension(path))
            throw Invalid($"The name of a virtual hard disk must end in .vhd or .vhdx, unlike '{path}'.");
        string local = Local(path, host);
        WindowsPath.RequireValidNames(local);
        if (System.IO.Path.Exists(local))
            throw Exists(path);
        Directory.CreateDirectory(System.IO.Path.GetDirectoryName(local));
        return local;
    }

    /// <summary>
    /// Describes a disk file and checks its parents. Throws if one of them is missing, damaged or replaced.
    /// </summary>
    protected VirtualDisk OpenDisk(string path, string host) => ChainAt(path, host).Open()[0].Disk;

    /// <summary>
    /// Reads the disk file that a parameter names, and none of its parents. Throws if it is missing or damaged.
    /// </summary>
    protected DiskChain ChainAt(string path, string host)
    {
        string local = Local(path, host);
        if (!File.Exists(local) || !VirtualDisk.HasExtension(local))
            throw Invalid($"'{path}' is not an existing virtual hard disk file.");
        return new DiskChain(Full(path), host, VirtualDisk.Read(local));
    }

    /// <summary>Returns what the lab knows about a disk file, or null if no VM has it.</summary>
    protected LabFiles.Entry UseOf(string path, string host, bool onlyReads = false) =>
        LabFiles.Current(Local(path, host), host, onlyReads);

    protected static VirtualDisk Checked(VirtualDisk disk) =>
        disk.Size >= 3 << 20 && disk.Size <= disk.MaxSize && disk.Size % disk.LogicalSector == 0
            ? disk
            : throw Invalid(
                $"The size of this virtual hard disk must be a multiple of {disk.LogicalSector} bytes from 3 MB to {disk.MaxSize >> 30} GB."
            );
}
