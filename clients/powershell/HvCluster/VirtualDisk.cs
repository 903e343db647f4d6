using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text.Json;

namespace HvCluster;

/// <summary>What a differencing disk records about its parent. `DiskChain` follows it.</summary>
public sealed record ParentLocator(Guid[] Ids, string RelativePath, string AbsolutePath);

/// <summary>
/// The description of a VHD or VHDX file: `DiskFile` in orchestrator/images/disk_file.py. All paths are real ones.
/// </summary>
public sealed record VirtualDisk(bool IsVhdx, long Size, int BlockSize, int LogicalSector, int PhysicalSector)
{
    public bool IsFixed { get; init; }
    public Guid Id { get; init; } = Guid.NewGuid();

    /// <summary>The id that a child records. For a VHD that has been read, this is `Id`.</summary>
    public Guid DataWriteId { get; init; } = Guid.NewGuid();

    /// <summary>Null unless this is a differencing disk.</summary>
    public ParentLocator Parent { get; init; }

    const int KiB = 1 << 10,
        MiB = 1 << 20,
        Sector = 512;

    [System.Text.Json.Serialization.JsonIgnore]
    public long MaxSize => IsVhdx ? 64L << 40 : 2040L << 30;

    /// <summary>
    /// Returns a dynamic disk with Hyper-V's defaults, in the format that the extension of `path` stands for.
    /// </summary>
    public static VirtualDisk For(string path, long size) =>
        path.EndsWith("x", StringComparison.OrdinalIgnoreCase)
            ? new(true, size, 32 * MiB, Sector, 4 * KiB)
            : new(false, size, 2 * MiB, Sector, Sector);

    public static bool HasExtension(string path) =>
        Path.GetExtension(path).ToLowerInvariant() is ".vhd" or ".vhdx" or ".avhd" or ".avhdx";

    /// <summary>
    /// Returns whether this disk was made from `parent` as it is now. Up to format 14, New-VHD recorded the `Id` of a
    /// VHDX.
    /// </summary>
    public bool IsChildOf(VirtualDisk parent) =>
        parent?.IsVhdx == IsVhdx && (Parent.Ids.Contains(parent.DataWriteId) || Parent.Ids.Contains(parent.Id));

    /// <summary>Describes a file. Throws IOException, which is a FileNotFoundException if there is none.</summary>
    public static VirtualDisk Read(string path) =>
        JsonSerializer.Deserialize<VirtualDisk>(
            DiskFiles.Ask(new { action = "describe", path = Readable(path) }).Single().Data,
            DiskFiles.Json
        );

    /// <summary>Describes a file, or returns null if it is missing or not a virtual disk.</summary>
    public static VirtualDisk TryRead(string path)
    {
        try
        {
            return Read(path);
        }
        catch (IOException)
        {
            return null;
        }
    }

    /// <summary>
    /// Yields the parts of a file that are not zero or hide its parent, in order, each with its offset on the disk.
    /// Throws as `Read` does.
    /// </summary>
    public static IEnumerable<(long Offset, byte[] Data)> Extents(string path) =>
        DiskFiles.Ask(new { action = "read", path = Readable(path) });

    /// <summary>Makes the file of a dynamic disk at least `length` bytes long, without changing its data.</summary>
    public static void Extend(string path, long length)
    {
        if (new FileInfo(path) is not { Exists: true } info || info.Length >= length || TryRead(path) == null)
            return;
        DiskFiles.Run(
            new
            {
                action = "extend",
                path = Readable(path),
                length,
            }
        );
    }

    /// <summary>Gives a VHDX a new `DataWriteId`, after which it is no longer the parent of its children.</summary>
    public static void RenewDataWriteId(string path) =>
        DiskFiles.Run(
            new
            {
                action = "set-data-write-id",
                path = Readable(path),
                id = Guid.NewGuid(),
            }
        );

    /// <summary>
    /// Creates or atomically replaces a file. An extent of zeros overwrites no other. The blocks of `extents` inherit
    /// nothing from a parent.
    /// </summary>
    public void Write(string path, IEnumerable<(long Offset, byte[] Data)> extents = null) =>
        Replace(
            path,
            part =>
                DiskFiles.Run(
                    new
                    {
                        action = "write",
                        path = part,
                        disk = this,
                    },
                    extents
                )
        );

    /// <summary>
    /// Creates or atomically replaces a file, with this description and the extents of the file `source`.
    /// </summary>
    public void WriteFrom(string source, string path) =>
        Replace(
            path,
            part =>
                DiskFiles.Run(
                    new
                    {
                        action = "copy",
                        path = Readable(source),
                        target = part,
                        disk = this,
                    }
                )
        );

    /// <summary>Gives a file this description, and keeps its data. After an error, the file is unchanged.</summary>
    public void Rewrite(string path) => WriteFrom(path, path);

    static void Replace(string path, Action<string> write)
    {
        string part = Path.Join(Path.GetDirectoryName(Path.GetFullPath(path)), $".{Guid.NewGuid()}.part");
        try
        {
            File.Create(part).Dispose(); // for .NET's own errors
            write(part);
            File.Move(part, path, overwrite: true);
        }
        finally
        {
            File.Delete(part);
        }
    }

    /// <summary>Returns the full path of a file. Throws .NET's own error if the file cannot be opened.</summary>
    static string Readable(string path)
    {
        File.OpenRead(path).Dispose();
        return Path.GetFullPath(path);
    }
}
