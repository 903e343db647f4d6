using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;

namespace HvCluster;

/// <summary>
/// A disk file as a host opens it, with the way to its parents ([MS-VHDX] 2.6.2.6.3). `Path` is a full Windows path, or
/// a real one outside the lab's drives. The methods throw IOException for a file that is missing or damaged, and for a
/// parent with another identity.
/// </summary>
public sealed record DiskChain(string Path, string Host, VirtualDisk Disk)
{
    public const int MaxParents = 50;

    public string Local => WindowsPath.ToLocal(Path, Host);

    /// <summary>Reads one file, and none of its parents.</summary>
    public static DiskChain At(string path, string host) =>
        new(path, host, VirtualDisk.Read(WindowsPath.ToLocal(path, host)));

    /// <summary>Returns this disk, and then all its parents.</summary>
    public List<DiskChain> Open(bool toResize = false)
    {
        List<DiskChain> chain = [this];
        while (chain[^1] is { Disk.Parent: not null } child)
        {
            if (chain.Count > MaxParents)
                throw new IOException($"The chain of parents of '{Path}' is too long.");
            chain.Add(child.OpenParent());
            if (!toResize)
                child.RequireSizeOf(chain[^1]);
        }
        return chain;
    }

    DiskChain OpenParent()
    {
        string path = ParentPath();
        if (!IsDiskFile(path))
            throw new IOException(
                $"The chain of virtual hard disks is broken. The system cannot locate the parent virtual hard disk '{path}' for the "
                    + $"differencing disk '{Path}'. (0xC03A000D) hvcluster: put the parent back; or give its new path to Set-VHD -ParentPath"
            );
        var parent = At(path, Host);
        RequireChildOf(parent);
        return parent;
    }

    static string Quoted(string text) => $"'{text.Replace("'", "''")}'";

    void RequireSizeOf(DiskChain parent)
    {
        if (parent.Disk.Size <= Disk.Size)
            return;
        throw new IOException(
            $"The chain of virtual hard disks is corrupted. The parent virtual hard disk '{parent.Path}' is larger than the differencing "
                + $"disk '{Path}'. (0xC03A0017) hvcluster: put the original parent back; or run `Resize-VHD {Quoted(Path)} {parent.Disk.Size} -ComputerName {Host}`"
        );
    }

    public void RequireChildOf(DiskChain parent)
    {
        if (Disk.IsChildOf(parent.Disk))
            return;
        throw new IOException(
            $"The chain of virtual hard disks is corrupted. There is a mismatch in the identifiers of the parent virtual hard disk "
                + $"'{parent.Path}' and differencing disk '{Path}'. (0xC03A000E) hvcluster: put the original parent back; or, if this one has the same data, "
                + $"run `Set-VHD {Quoted(Path)} -ParentPath {Quoted(parent.Path)} -IgnoreIdMismatch -ComputerName {Host}`"
        );
    }

    /// <summary>
    /// Returns where the parent is, or else where it should be. Returns "" for a disk without a parent.
    /// </summary>
    public string ParentPath()
    {
        if (Disk.Parent == null)
            return "";
        var recorded = RecordedPaths();
        string beside = Resolve(recorded[^1].Split('\\', '/')[^1]); // up to format 14, no relative path was recorded
        bool IsParent(string path) =>
            IsDiskFile(path) && Disk.IsChildOf(VirtualDisk.TryRead(WindowsPath.ToLocal(path, Host)));
        return recorded.Find(IsParent) ?? recorded.Find(IsDiskFile) ?? (IsParent(beside) ? beside : recorded[^1]);
    }

    /// <summary>
    /// Returns the full paths that a differencing disk has for its parent, in the order in which they are tried.
    /// </summary>
    public List<string> RecordedPaths() =>
        new[] { Disk.Parent.RelativePath, Disk.Parent.AbsolutePath }.Where(path => path != "").Select(Resolve).ToList();

    /// <summary>
    /// Returns what a child at `path` records about this disk. Only a child on the same drive or share has a relative
    /// path.
    /// </summary>
    public ParentLocator LocatorFor(string path)
    {
        var parent = Split(Path);
        var child = Split(path);
        static bool IsSame(string one, string other) => one.Equals(other, StringComparison.OrdinalIgnoreCase);
        if (!IsSame(parent.Root, child.Root))
            return new([Disk.DataWriteId], "", Path);
        string[] folders = child.Names[..^1];
        int common = folders.Zip(parent.Names, IsSame).TakeWhile(isSame => isSame).Count();
        var steps = Enumerable.Repeat("..", folders.Length - common).DefaultIfEmpty(".");
        return new([Disk.DataWriteId], string.Join('\\', steps.Concat(parent.Names[common..])), Path);
    }

    /// <summary>Records `parent` in this differencing disk's file, whatever its identity is.</summary>
    public void SetParent(DiskChain parent) => (Disk with { Parent = parent.LocatorFor(Path) }).Rewrite(Local);

    /// <summary>
    /// Makes this differencing disk find its parent at `path`, after either of them was copied or moved.
    /// </summary>
    public void Reconnect(string path)
    {
        var parent = At(path, Host);
        RequireChildOf(parent);
        if (RecordedPaths().Exists(recorded => recorded != path))
            SetParent(parent);
    }

    bool IsDiskFile(string path) =>
        VirtualDisk.HasExtension(path)
        && FileSystems.IsAvailable(path, Host)
        && File.Exists(WindowsPath.ToLocal(path, Host));

    /// <summary>
    /// Returns the full form of a path in this disk's locator. A relative one cannot leave the drive or share.
    /// </summary>
    string Resolve(string path)
    {
        path = path.Split('\0')[0];
        if (path.StartsWith(@"\\?\") && WindowsPath.IsRooted(path[4..]))
            return path[4..];
        if (WindowsPath.IsRooted(path) || path.StartsWith('/'))
            return path;
        var (root, names) = Split(Path);
        string full = System.IO.Path.GetFullPath(path.Replace('\\', '/'), "/" + string.Join('/', names[..^1]));
        return root == "" ? full : root + full.Replace('/', '\\');
    }

    /// <summary>
    /// Splits a full path into its drive or share, which is "" for a real path, and the names below that.
    /// </summary>
    static (string Root, string[] Names) Split(string path)
    {
        string[] parts = path.Split('\\', '/');
        int rootParts = path.StartsWith(@"\\") ? 4 : 1;
        return (string.Join('\\', parts.Take(rootParts)), parts.Skip(rootParts).DefaultIfEmpty("").ToArray());
    }
}
