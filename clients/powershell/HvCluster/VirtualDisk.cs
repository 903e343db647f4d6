// Sources: Microsoft, Virtual Hard Disk Image Format Specification 1.0, and [MS-VHDX].
using System;
using System.Buffers.Binary;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Numerics;
using System.Text;

namespace HvCluster;

/// <summary>The description of a VHD or VHDX file, with which such a file is written. Files are sparse. `DiskReader` reads them.</summary>
public sealed record VirtualDisk(bool IsVhdx, long Size, int BlockSize, int LogicalSector, int PhysicalSector)
{
    public bool IsFixed { get; init; }
    public Guid Id { get; init; } = Guid.NewGuid();
    /// <summary>The Windows path of the parent of a differencing disk, or "".</summary>
    public string Parent { get; init; } = "";
    public Guid ParentId { get; init; }

    const int KiB = 1 << 10, MiB = 1 << 20, Sector = 512;
    const long VhdxMetadataAt = 2 * MiB, VhdxTableAt = 3 * MiB, FullyPresent = 6;
    static readonly Guid TableRegion = new("2DC27766-F623-4200-9D64-115E9BFD4A08"), MetadataRegion = new("8B7CA206-4790-4B9A-B8FE-575F050F886E"),
        Parameters = new("CAA16737-FA36-4D43-B3B6-33F0AA44E76B"), DiskSize = new("2FA54224-CD1B-4876-B211-5DBED83BF4B8"),
        DiskId = new("BECA12AB-B2E6-4523-93EF-C309E000C746"), LogicalSize = new("8141BF1D-A96F-4709-BA47-F233A8FAAB5F"),
        PhysicalSize = new("CDA348C7-445D-4471-9CC9-E9885251C556"), Locator = new("A8D35F2D-B30B-454D-ABF7-D3D84834AB0C"),
        LocatorType = new("B04AEFB7-D19E-4A81-B789-25B8E9445913");

    public long MaxSize => IsVhdx ? 64L << 40 : 2040L << 30;
    long Blocks => (Size + BlockSize - 1) / BlockSize;
    long ChunkRatio => (1L << 23) * LogicalSector / BlockSize;
    int BitmapSize => (int)RoundUp(BlockSize / Sector / 8, Sector);

    /// <summary>Returns a dynamic disk with Hyper-V's defaults, in the format that the extension of `path` stands for.</summary>
    public static VirtualDisk For(string path, long size) => path.EndsWith("x", StringComparison.OrdinalIgnoreCase)
        ? new(true, size, 32 * MiB, Sector, 4 * KiB) : new(false, size, 2 * MiB, Sector, Sector);

    public static bool HasExtension(string path) => Path.GetExtension(path).ToLowerInvariant() is ".vhd" or ".vhdx" or ".avhd" or ".avhdx";

    /// <summary>Describes a file. Throws IOException, which is a FileNotFoundException if there is none.</summary>
    public static VirtualDisk Read(string path) => DiskReader.Describe(path);

    /// <summary>Describes a file, or returns null if it is missing or not a virtual disk.</summary>
    public static VirtualDisk TryRead(string path)
    {
        try { return Read(path); }
        catch (IOException) { return null; }
    }

    /// <summary>Yields the parts of a file that are not zero or hide its parent, in order, each with its offset on the disk. Throws as `Read` does.</summary>
    public static IEnumerable<(long Offset, byte[] Data)> Extents(string path) => DiskReader.Extents(path);

    /// <summary>Replaces the file that this describes by one with the same data and the description `changed`. After an error, it is unchanged.</summary>
    public void Rewrite(string path, VirtualDisk changed) => changed.Write(path, Parent == "" ? Extents(path) : WholeBlocks(path));

    /// <summary>Yields the extents, and throws unless they fill their blocks. `Write` would hide the parent's data in the rest of a block.</summary>
    IEnumerable<(long Offset, byte[] Data)> WholeBlocks(string path)
    {
        void RequireBoundary(long offset)
        {
            if (offset % BlockSize != 0 && offset != Size)
                throw LabException.NotEmulated("Rewriting a differencing disk with partly written blocks", "merge it on a Hyper-V host with Convert-VHD");
        }
        long end = 0;
        foreach (var (offset, data) in Extents(path))
        {
            if (offset != end)
            {
                RequireBoundary(end);
                RequireBoundary(offset);
            }
            end = offset + data.Length;
            yield return (offset, data);
        }
        RequireBoundary(end);
    }

    /// <summary>Makes the file of a dynamic disk at least `length` bytes long, without changing its data.</summary>
    public static void Extend(string path, long length)
    {
        if (new FileInfo(path) is not { Exists: true } info || info.Length >= length || TryRead(path) is not { IsFixed: false } disk) return;
        using var file = File.Open(path, FileMode.Open, FileAccess.ReadWrite, FileShare.ReadWrite);
        if (file.Length < length) Put(file, length - Sector, disk.IsVhdx ? new byte[Sector] : Get(file, 0, Sector)); // a VHD ends with its footer
    }

    /// <summary>Creates or atomically replaces a file. `extents` must not overlap, and may be read from the file that is replaced.</summary>
    public void Write(string path, IEnumerable<(long Offset, byte[] Data)> extents = null)
    {
        string part = Path.Join(Path.GetDirectoryName(path), $".{Guid.NewGuid()}.part");
        try
        {
            using (var file = File.Create(part)) Write(file, extents ?? Enumerable.Empty<(long, byte[])>());
            File.Move(part, path, overwrite: true);
        }
        finally { File.Delete(part); }
    }

    void Write(FileStream file, IEnumerable<(long Offset, byte[] Data)> extents)
    {
        long tableAt = IsVhdx ? VhdxTableAt : 3 * Sector;
        var table = new byte[IsVhdx ? RoundUp(8 * (Blocks / ChunkRatio + 1) * (ChunkRatio + 1), MiB) : IsFixed ? 0 : RoundUp(4 * Blocks, Sector)];
        if (!IsVhdx) Array.Fill(table, (byte)0xFF);
        long end = table.Length == 0 ? Size : tableAt + table.Length;
        var allocated = new Dictionary<long, long>();
        long Allocate(long block)
        {
            if (table.Length == 0) return block * BlockSize;
            if (allocated.TryGetValue(block, out long at)) return at;
            if (IsVhdx) BitConverter.GetBytes(end | FullyPresent).CopyTo(table, 8 * (block + block / ChunkRatio));
            else
            {
                PutBig(table, (int)(4 * block), 4, end / Sector);
                Put(file, end, Enumerable.Repeat((byte)0xFF, BitmapSize).ToArray());
                end += BitmapSize;
            }
            end += BlockSize;
            return allocated[block] = end - BlockSize;
        }
        for (long block = 0; IsFixed && block < Blocks; block++) Allocate(block);
        foreach (var (offset, data) in extents)
            for (int done = 0, count; done < data.Length; done += count)
            {
                var (block, within) = Math.DivRem(offset + done, BlockSize);
                count = (int)Math.Min(data.Length - done, BlockSize - within);
                if (offset + done + count > Size) throw new IOException("The disk holds data beyond the new size.");
                long at = Allocate(block) + within;
                if (data.AsSpan(done, count).ContainsAnyExcept((byte)0)) Put(file, at, data.AsSpan(done, count));
            }
        Put(file, tableAt, table);
        file.SetLength(end);
        if (IsVhdx) WriteVhdxHeaders(file, table.Length);
        else WriteVhdHeaders(file, tableAt, end);
    }

    void WriteVhdHeaders(FileStream file, long tableAt, long end)
    {
        static byte[] Summed(byte[] block, int at) => PutBig(block, at, 4, ~block.Sum(each => (long)each));
        byte[] footer = Pack("conectix", new byte[] { 0, 0, 0, 2, 0, 1, 0, 0 }, new byte[12], "win ", 0, "Wi2k", new byte[28], Id, new byte[428]);
        PutBig(footer, 16, 8, IsFixed ? -1 : Sector);
        PutBig(footer, 40, 8, Size);
        PutBig(footer, 48, 8, Size);
        PutBig(footer, 56, 4, Math.Clamp(Size / Sector / (16 * 255), 1, 65535) << 16 | 16 << 8 | 255); // Hyper-V uses only the size
        PutBig(footer, 60, 4, IsFixed ? 2 : Parent == "" ? 3 : 4);
        Put(file, end, Summed(footer, 64));
        if (IsFixed) return;
        var header = new byte[KiB];
        Pack("cxsparse", -1L, 0L, new byte[] { 0, 1, 0, 0 }, new byte[12], ParentId, 0L, Encoding.BigEndianUnicode.GetBytes(Parent)).CopyTo(header, 0);
        PutBig(header, 16, 8, tableAt);
        PutBig(header, 28, 4, Blocks);
        PutBig(header, 32, 4, BlockSize);
        Put(file, 0, Pack(footer, Summed(header, 36)));
    }

    void WriteVhdxHeaders(FileStream file, int tableSize)
    {
        static byte[] Summed(byte[] start, int size)
        {
            Array.Resize(ref start, size);
            BitConverter.GetBytes(~start.Aggregate(uint.MaxValue, BitOperations.Crc32C)).CopyTo(start, 4);
            return start;
        }
        Put(file, 0, Pack("vhdxfile", Encoding.Unicode.GetBytes("hvcluster")));
        byte[] regions = Summed(Pack("regi", 0, 2, 0, TableRegion, VhdxTableAt, tableSize, 1, MetadataRegion, VhdxMetadataAt, MiB, 1), 64 * KiB);
        foreach (long copy in new[] { 0L, 1L })
        {
            Put(file, (1 + copy) * 64 * KiB, Summed(Pack("head", 0, copy + 1, Id, Id, Guid.Empty, (short)0, (short)1, MiB, (long)MiB), 4 * KiB));
            Put(file, (3 + copy) * 64 * KiB, regions);
        }
        const int OfFile = 4, OfDisk = 6; // both are required items
        var items = new List<(Guid Id, int Flags, byte[] Value)>
        {
            (Parameters, OfFile, Pack(BlockSize, IsFixed ? 1 : Parent == "" ? 0 : 2)), (DiskSize, OfDisk, Pack(Size)), (DiskId, OfDisk, Pack(Id)),
            (LogicalSize, OfDisk, Pack(LogicalSector)), (PhysicalSize, OfDisk, Pack(PhysicalSector)),
        };
        if (Parent != "") items.Add((Locator, OfFile, ParentLocator()));
        Put(file, VhdxMetadataAt, Pack("metadata", (short)0, (short)items.Count));
        for (int i = 0, at = 64 * KiB; i < items.Count; at += items[i++].Value.Length)
        {
            Put(file, VhdxMetadataAt + 32 * (i + 1), Pack(items[i].Id, at, items[i].Value.Length, items[i].Flags));
            Put(file, VhdxMetadataAt + at, items[i].Value);
        }
    }

    byte[] ParentLocator()
    {
        byte[][] texts = new[] { "parent_linkage", $"{ParentId:B}", "absolute_win32_path", Parent }.Select(Encoding.Unicode.GetBytes).ToArray();
        int At(int text) => 44 + texts[..text].Sum(each => each.Length);
        byte[] Entry(int key) => Pack(At(key), At(key + 1), (short)texts[key].Length, (short)texts[key + 1].Length);
        return Pack(LocatorType, (short)0, (short)2, Entry(0), Entry(2), texts[0], texts[1], texts[2], texts[3]);
    }

    /// <summary>Joins fields. Numbers are little-endian.</summary>
    static byte[] Pack(params object[] fields) => fields.SelectMany(field => field switch
    {
        string text => Encoding.ASCII.GetBytes(text), Guid id => id.ToByteArray(), short number => BitConverter.GetBytes(number),
        int number => BitConverter.GetBytes(number), long number => BitConverter.GetBytes(number), _ => (byte[])field,
    }).ToArray();

    static long RoundUp(long value, long unit) => (value + unit - 1) / unit * unit;

    static byte[] PutBig(byte[] block, int at, int length, long value)
    {
        BitConverter.GetBytes(BinaryPrimitives.ReverseEndianness(value)).AsSpan(8 - length).CopyTo(block.AsSpan(at));
        return block;
    }

    static byte[] Get(FileStream file, long at, int length)
    {
        var data = new byte[length];
        file.Position = at;
        file.ReadExactly(data);
        return data;
    }

    static void Put(FileStream file, long at, ReadOnlySpan<byte> data) => RandomAccess.Write(file.SafeFileHandle, data, at);
}
