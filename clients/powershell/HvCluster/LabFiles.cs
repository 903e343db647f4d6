using System;
using System.Collections.Generic;
using System.IO;
using System.IO.Enumeration;
using System.Linq;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace HvCluster;

/// <summary>
/// Keeps the folders of the shared volumes and the files of the VMs in the drives, as the API's `files` lists them.
///
/// The array stores the data of each virtual disk. Its file here has the same format and size, and gets the data when a
/// script copies or reads it. Each listed file is noted in a folder. Once the lab no longer lists it, any session
/// removes it if it only stood for something on the array. No other file is deleted for that reason, because forced
/// quorum makes a cluster forget.
///
/// A disk file on a host's drive or a share is an ordinary file until a VM boots from it. It is then *external*: the
/// array keeps its data on a LUN of its own, so that the guest can use it, and gives it back when the VM lets go of it.
/// Reading it needs no cluster.
/// </summary>
public static class LabFiles
{
    /// <summary>
    /// A file or folder. `Kind` is volume, configuration, disk (stored on the array) or attached (an ordinary file).
    /// </summary>
    public sealed record Entry(string Local, JsonElement Row)
    {
        public string this[string field] => Row.GetProperty(field).ToString();
        public string Kind => this["kind"];
        public bool InUse => Row.GetProperty("InUse").GetBoolean();
        public bool IsExternal => Kind == "disk" && Row.GetProperty("external").GetBoolean();

        /// <summary>
        /// Whether a drive has this path, and its VM cannot start until the array stores a disk there.
        /// </summary>
        public bool IsMissing => Kind == "attached" && Row.GetProperty("missing").GetBoolean();
    }

    static readonly object Updating = new();
    static Lab.Listing applied;
    static Dictionary<string, Entry> entries = new();
    static List<Entry> listed = new();

    /// <summary>What the lab had at the last update.</summary>
    public static IEnumerable<Entry> Entries => listed;

    /// <summary>
    /// Returns whether the folder of a shared volume has at least 1 MiB in files that are not virtual disks.
    /// </summary>
    internal static bool HasUncountedFiles(string volume)
    {
        try
        {
            string folder = WindowsPath.Place(volume, Lab.Node);
            if (RoleFiles.Contains(folder))
                RoleFiles.Require(folder, Lab.Node);
            var files = new DirectoryInfo(folder).EnumerateFiles("*", SearchOption.AllDirectories);
            return files
                    .Where(file => !VirtualDisk.HasExtension(file.Name) && file.Extension != ".vmcx")
                    .Sum(file => file.Length)
                >= 1 << 20;
        }
        catch (IOException)
        {
            // no session has used the volume
            return false;
        }
    }

    static string Notes => Path.Join(WindowsPath.Root, ".lab-files");

    static string NoteOf(string local) =>
        Path.Join(Notes, Convert.ToHexString(SHA256.HashData(Encoding.UTF8.GetBytes(local))));

    /// <summary>
    /// Returns the file whose existence says that this class has created a configuration file, and not a user.
    /// </summary>
    static string GeneratedMark(string local) => NoteOf(local) + ".generated";

    /// <summary>
    /// Returns the file that has the `Stamp` of an external disk's file from when the lab stopped listing that disk.
    /// </summary>
    static string OutdatedMark(string local) => NoteOf(local) + ".outdated";

    /// <summary>
    /// Returns the file that describes the original of a disk on the array. The array keeps no ids, and the disk's
    /// children need them.
    /// </summary>
    static string DescriptionNote(string id) => Path.Join(Notes, $"{id}.disk");

    static VirtualDisk Remembered(string id)
    {
        try
        {
            return JsonSerializer.Deserialize<VirtualDisk>(File.ReadAllText(DescriptionNote(id)), DiskFiles.Json);
        }
        catch (FileNotFoundException)
        {
            return null;
        }
    }

    /// <summary>
    /// Notes the ids and the block and sector sizes that the file of a disk on the array has from now on, wherever the
    /// disk moves.
    /// </summary>
    public static void Remember(Entry disk, VirtualDisk description)
    {
        string part = Path.Join(Notes, $"{Guid.NewGuid()}.part");
        File.WriteAllText(part, JsonSerializer.Serialize(description with { Parent = null }, DiskFiles.Json));
        File.Move(part, DescriptionNote(disk["Id"]), overwrite: true);
    }

    /// <summary>
    /// Notes that a guest writes to a disk on the array. Under a checkpoint, Hyper-V would write to another file.
    /// </summary>
    public static void MarkWritten(Entry disk)
    {
        if (
            disk["Checkpoints"] != "0"
            || !VirtualDisk.For(disk.Local, 0).IsVhdx
            || VirtualDisk.TryRead(disk.Local) is not { IsVhdx: true }
        )
            return;
        VirtualDisk.RenewDataWriteId(disk.Local);
        Remember(disk, VirtualDisk.Read(disk.Local));
    }

    static string Stamp(string local) => $"{File.GetLastWriteTimeUtc(local).Ticks}";

    /// <summary>Brings the files up to date. Throws IOException if `node` cannot reach the shared volumes.</summary>
    public static void Update(string node)
    {
        lock (Updating)
        {
            Lab.Listing listing;
            try
            {
                listing = Lab.Recent(Lab.Query("windows/files", "as_node", node));
            }
            catch (LabException error)
            {
                throw new IOException($"The files of the VMs are unavailable. hvcluster: {error.Message}");
            }
            if (listing == applied)
                return;
            Directory.CreateDirectory(Notes);
            var found = new Dictionary<string, Entry>(StringComparer.OrdinalIgnoreCase);
            var all = listing.Rows.ConvertAll(row => new Entry(LocalOf(row, node), row));
            foreach (var entry in all.Where(entry => entry.Local != null).OrderBy(entry => entry.Kind == "attached"))
            {
                if (!found.TryAdd(entry.Local, entry) && entry.InUse && entry.Kind == found[entry.Local].Kind)
                    found[entry.Local] = entry;
                if (entry.Kind != "attached")
                    Create(entry);
                if (
                    entry.Kind == "disk"
                    && entry["IsFixed"] == "False"
                    && long.TryParse(entry["FileSize"], out long length)
                )
                    VirtualDisk.Extend(entry.Local, length);
            }
            var current = found.Values.Where(entry => entry.Kind != "attached").Select(entry => NoteOf(entry.Local));
            foreach (string note in Directory.GetFiles(Notes).Where(file => !Path.HasExtension(file)).Except(current))
                Remove(note);
            (applied, entries, listed) = (listing, found, all);
        }
    }

    /// <summary>
    /// Brings the files up to date if `node` can reach the cluster, which its own drives and the shares do not need.
    /// </summary>
    public static bool TryUpdate(string node)
    {
        try
        {
            Update(node);
        }
        catch (IOException)
        {
            return false;
        }
        return true;
    }

    /// <summary>
    /// Returns the real path of a row, or null if it is on a host or drive that the lab does not have.
    /// </summary>
    static string LocalOf(JsonElement row, string node)
    {
        string path = row.GetProperty("Path").GetString(),
            host = row.GetProperty("ComputerName").GetString() ?? node;
        if (!FileSystems.HasDrive(host, path))
            return null;
        try
        {
            return WindowsPath.Canonical(WindowsPath.InStoredCase(WindowsPath.Place(path, host)));
        }
        catch (IOException)
        {
            return null;
        }
    }

    static void Create(Entry entry)
    {
        string note = NoteOf(entry.Local),
            identity = $"{Path.GetRelativePath(WindowsPath.Root, entry.Local)}\n{entry["Id"]}";
        if (entry.Kind != "volume")
            identity += $"\n{entry[entry.Kind == "disk" ? "Size" : "text"]}";
        if (Path.Exists(entry.Local) && File.Exists(note) && File.ReadAllText(note) == identity)
            return;
        if (entry.Kind == "volume" && !Directory.Exists(entry.Local))
            FollowRename(entry);
        Directory.CreateDirectory(entry.Kind == "volume" ? entry.Local : Path.GetDirectoryName(entry.Local));
        if (entry.Kind == "configuration" && !File.Exists(entry.Local))
            File.WriteAllText(GeneratedMark(entry.Local), "");
        if (entry.Kind == "configuration")
            File.WriteAllText(entry.Local, entry["text"]);
        if (entry.Kind == "disk" && !(entry.IsExternal && File.Exists(entry.Local)))
            DiskOf(entry).Write(entry.Local);
        File.WriteAllText(note, identity);
    }

    /// <summary>Moves the files of a volume whose folder was renamed outside PowerShell.</summary>
    static void FollowRename(Entry volume)
    {
        foreach (string note in Directory.GetFiles(Notes))
            try
            {
                if (File.ReadAllText(note).Split('\n') is [var folder, var id] && id == volume["Id"])
                    Directory.Move(Path.Join(WindowsPath.Root, folder), volume.Local);
            }
            catch (Exception error) when (error is FileNotFoundException or DirectoryNotFoundException)
            {
                // another session was faster
            }
    }

    static void Remove(string note)
    {
        try
        {
            string[] identity = File.ReadAllText(note).Split('\n', 3);
            string local = Path.Join(WindowsPath.Root, identity[0]);
            if (File.Exists(local) && identity is [_, var id, var text])
            {
                if (IsPlaceholder(local, id, text))
                    File.Delete(local);
                else if (VolumeOf(local) == null && VirtualDisk.HasExtension(local))
                    File.WriteAllText(OutdatedMark(local), Stamp(local));
            }
            else if (
                local != WindowsPath.Root
                && Directory.Exists(local)
                && !Directory.EnumerateFiles(local, "*", SearchOption.AllDirectories).Any()
            )
                Directory.Delete(local, true);
            File.Delete(GeneratedMark(local));
            File.Delete(note);
        }
        catch (Exception error) when (error is FileNotFoundException or DirectoryNotFoundException)
        {
            // another session was faster
        }
    }

    /// <summary>
    /// Returns whether a file is on the array's storage, and still is what this class wrote for a disk or a
    /// configuration.
    /// </summary>
    static bool IsPlaceholder(string local, string id, string text)
    {
        if (VolumeOf(local) == null)
            return false;
        if (VirtualDisk.HasExtension(local))
            return VirtualDisk.TryRead(local) is { } file && ($"{file.Id}" == id || file.Id == Remembered(id)?.Id);
        return File.Exists(GeneratedMark(local)) && File.ReadAllText(local) == text;
    }

    /// <summary>
    /// Deletes a file that a cmdlet has just moved or removed, unless the lab still has it. Throws as `Update` does.
    /// </summary>
    public static void DeleteIfUnlisted(Entry file, string node)
    {
        Update(node);
        if (!File.Exists(file.Local) || At(file.Local)?.Kind == file.Kind)
            return;
        File.Delete(file.Local);
        File.Delete(OutdatedMark(file.Local));
    }

    /// <summary>
    /// Returns the Windows path of the shared volume or LUN that has a real path, or null for a host's drive or a
    /// share.
    /// </summary>
    static string VolumeOf(string local)
    {
        string path = WindowsPath.FromLocal(WindowsPath.Canonical(local));
        int parts =
            WindowsPath.IsShared(path) ? 3
            : path.StartsWith(@"\\?\") ? 4
            : 0;
        return parts == 0 ? null : string.Join('\\', path.Split('\\').Take(parts));
    }

    /// <summary>
    /// Describes a disk on the array. If it has no `DescriptionNote`, its ids follow from the id that the cluster gave
    /// it.
    /// </summary>
    static VirtualDisk DiskOf(Entry disk)
    {
        if (disk.IsExternal && VirtualDisk.TryRead(disk.Local) is { } own)
            return own with { Size = Math.Max(own.Size, long.Parse(disk["Size"])) };
        var id = Guid.Parse(disk["Id"]);
        var earlier = listed.Find(entry => entry.Kind == "disk" && entry["Id"] == disk["Id"]) ?? disk;
        var format = VirtualDisk.For(disk.Local, 0) with
        {
            Id = id,
            DataWriteId = new Guid(SHA256.HashData(id.ToByteArray())[..16]),
        };
        if (Remembered(disk["Id"]) is { } original && original.IsVhdx == format.IsVhdx)
            format = original;
        else if (
            (VirtualDisk.TryRead(earlier.Local) ?? VirtualDisk.TryRead(disk.Local)) is { } file
            && file.Id == id
            && file.IsVhdx == format.IsVhdx
        )
            format = file;
        return format with { Size = long.Parse(disk["Size"]), IsFixed = disk.Row.GetProperty("IsFixed").GetBoolean() };
    }

    /// <summary>Returns what the lab knew about a real path at the last update, or null.</summary>
    public static Entry At(string local) => entries.GetValueOrDefault(WindowsPath.Canonical(local));

    /// <summary>Returns the canonical form of a real path, and that of each file below it.</summary>
    static string[] WithFilesBelow(string local)
    {
        string prefix = WindowsPath.Canonical(local);
        return Directory.Exists(local)
            ? [prefix, .. Directory.EnumerateFiles(prefix, "*", SearchOption.AllDirectories)]
            : [prefix];
    }

    /// <summary>
    /// Returns the current entries at or below a real path. Throws IOException if it has disks that the cluster cannot
    /// list now. With `onlyReads`, external disks of that kind are left out instead, because `Fill` finds their data
    /// without the cluster.
    /// </summary>
    static List<Entry> Below(string local, string node = null, bool onlyReads = false)
    {
        if (local == null || !WindowsPath.IsOnDrives(local))
            return [];
        string[] files = WithFilesBelow(local);
        string[] noted = Array.FindAll(files, file => File.Exists(NoteOf(file)));
        if (noted.Length == 0 && !files.Any(VirtualDisk.HasExtension))
            return [];
        node ??= WindowsPath.Locate(local).Host ?? Lab.Node;
        bool isListed = true;
        if (noted.Any(file => VolumeOf(file) != null))
            Update(node);
        else
            isListed = TryUpdate(node);
        if (!onlyReads)
            foreach (string file in files.Where(file => WasExternal(file) && (!isListed || At(file)?.Kind != "disk")))
                RequireNotOnArray(file);
        return isListed ? entries.Values.Where(entry => IsBelow(entry, local)).ToList() : [];
    }

    /// <summary>
    /// Returns whether a file was an external disk when the lab last listed it, and has not been replaced since.
    /// </summary>
    static bool WasExternal(string local)
    {
        if (
            !VirtualDisk.HasExtension(local)
            || !File.Exists(local)
            || !WindowsPath.IsOnDrives(local)
            || VolumeOf(local) != null
        )
            return false;
        local = WindowsPath.Canonical(local);
        return File.Exists(NoteOf(local))
            || (File.Exists(OutdatedMark(local)) && File.ReadAllText(OutdatedMark(local)) == Stamp(local));
    }

    /// <summary>
    /// Throws IOException if the array has the data of an unlisted file. A change to the file would be lost when the
    /// cluster finds that data.
    /// </summary>
    static void RequireNotOnArray(string local)
    {
        using var data = OpenOnArray(local);
        if (data == null)
            return;
        Gaps.Report("local-disk-on-array", WindowsPath.FromLocal(local));
        throw new IOException(
            $"'{WindowsPath.FromLocal(local)}' can only be read now. hvcluster: the cluster has no quorum, or has not found this disk yet; see Get-ClusterNode"
        );
    }

    /// <summary>
    /// Returns the size and extents of an external disk from its LUN, or null if no LUN has it. Throws IOException if
    /// that is unknown.
    /// </summary>
    static BinaryReader OpenOnArray(string local)
    {
        try
        {
            return new BinaryReader(
                Lab.GetStream(Lab.Query("windows/files/local/by-path", "path", WindowsPath.ForAllHosts(local)))
            );
        }
        catch (LabException error) when (error.Status == 404)
        {
            return null;
        }
        catch (LabException error)
        {
            Gaps.Report("local-disk-on-array", WindowsPath.FromLocal(local));
            throw new IOException(
                $"The current data of '{WindowsPath.FromLocal(local)}' is unavailable. hvcluster: {error.Message}"
            );
        }
    }

    static bool IsBelow(Entry entry, string local) =>
        (entry.Local + "/").StartsWith(WindowsPath.Canonical(local) + "/", StringComparison.OrdinalIgnoreCase);

    /// <summary>
    /// Returns what the lab knows now about the file at a real path, or null. Throws as `Below` does.
    /// </summary>
    public static Entry Current(string local, string node = null, bool onlyReads = false) =>
        Directory.Exists(local) ? null : Below(local, node, onlyReads).FirstOrDefault();

    /// <summary>
    /// Returns the array's disks at or below a real path that is about to be changed. Throws if anything there is in
    /// use.
    /// </summary>
    static List<Entry> UnusedDisks(string local)
    {
        var found = Below(local);
        if (found.Find(entry => entry.InUse) is { } used)
            throw new IOException(
                $"The process cannot access the file '{WindowsPath.FromLocal(used.Local)}' because it is being used by another process."
            );
        return found.FindAll(entry => entry.Kind == "disk");
    }

    /// <summary>
    /// Returns the real path of a file, folder or pattern that is about to be read, and gives the disks there their
    /// data.
    /// </summary>
    public static string ForReading(string path)
    {
        string local = WindowsPath.ToLocal(path);
        if (local == null || !WindowsPath.IsOnDrives(local))
            return local;
        int wildcard = local.AsSpan().IndexOfAny('*', '?');
        string top = wildcard < 0 ? local : local[..local.LastIndexOf('/', wildcard)];
        var files = Below(top, onlyReads: true)
            .Select(entry => entry.Local)
            .Union(WithFilesBelow(top).Where(WasExternal));
        foreach (string file in files.ToList())
            if (wildcard < 0 || FileSystemName.MatchesSimpleExpression(WindowsPath.Canonical(local), file))
                Fill(file);
        return local;
    }

    /// <summary>
    /// Returns the real path of a file that is about to be written. Throws for an invalid name, a file in use, a disk
    /// or a full volume.
    /// </summary>
    public static string ForWriting(string path)
    {
        string local = WindowsPath.ToLocal(path);
        if (local == null || !WindowsPath.IsOnDrives(local))
            return local;
        WindowsPath.RequireValidNames(local);
        FileSystems.Require(local, Lab.Node, needsSpace: true);
        if (File.Exists(local) && UnusedDisks(local) is [var disk, ..])
            throw LabException.NotEmulated(
                $"Writing to the virtual disk '{disk["Path"]}' as a file",
                "remove it first"
            );
        return RoleFiles.WillWrite(local, isAppend: () => false);
    }

    /// <summary>Does the same as `ForWriting`, for a command that only adds to the end of the file.</summary>
    public static string ForAppending(string path) => RoleFiles.WillWrite(ForWriting(path), isAppend: () => true);

    /// <summary>
    /// Runs `change`, which may delete an item or move it to `target`, and makes the array's disks follow their files.
    /// </summary>
    public static void Relocate(string local, string target, Action change)
    {
        if (target == null)
        {
            var disks = UnusedDisks(local);
            change();
            Release([.. disks.Where(disk => !File.Exists(disk.Local))]);
            RoleFiles.Store(local);
            return;
        }
        WindowsPath.RequireValidNames(target);
        RoleFiles.Move(
            local,
            target,
            () =>
            {
                if (At(local) is { Kind: "volume" } volume)
                    RenameVolume(volume, target, change);
                else if (File.Exists(target) && UnusedDisks(target) is [var replaced] && File.Exists(local))
                    MoveOver(replaced, local, change);
                else
                    Move(local, target, change);
            }
        );
    }

    /// <summary>
    /// Moves a file or folder. A disk that stays on its volume is renamed, and any other passes through its file.
    /// </summary>
    static void Move(string local, string target, Action change)
    {
        string NewPlace(Entry disk) =>
            WindowsPath.Canonical(target) + disk.Local[WindowsPath.Canonical(local).Length..];
        bool IsRename(Entry disk) =>
            !disk.IsExternal
            && VolumeOf(disk.Local) == VolumeOf(target)
            && Path.GetExtension(disk.Local)
                .Equals(Path.GetExtension(NewPlace(disk)), StringComparison.OrdinalIgnoreCase);
        var disks = UnusedDisks(local);
        foreach (var disk in disks.Where(disk => !IsRename(disk)))
            Fill(disk.Local);
        if (disks.Count == 0 && WasExternal(local))
            Fill(local);
        change();
        bool hasMoved = !Path.Exists(local);
        var pending = new Queue<Entry>(disks.Where(disk => !File.Exists(disk.Local) && File.Exists(NewPlace(disk))));
        try
        {
            while (pending.TryPeek(out var disk))
            {
                if (IsRename(disk))
                    Lab.Post(
                        "move-vhd",
                        Lab.Body("path", disk["Path"], "to", WindowsPath.ForAllHosts(NewPlace(disk)), "file_only", true)
                    );
                else
                    Lab.Post("remove-vhd", Lab.Body("path", disk["Path"]));
                pending.Dequeue();
            }
        }
        catch (LabException error)
        {
            // Without a clear refusal, the disk may be gone from the array, and its moved file has the only copy of the
            // data.
            bool isRefused = error.Status is >= 400 and < 500;
            foreach (var disk in pending.Where(disk => isRefused || IsRename(disk)))
            {
                Directory.CreateDirectory(Path.GetDirectoryName(disk.Local));
                File.Move(NewPlace(disk), disk.Local, overwrite: true);
            }
            throw;
        }
        if (disks.Count > 0)
            Update(Lab.Node);
        foreach (var disk in disks.Where(disk => hasMoved && !IsRename(disk)))
            File.Delete(DescriptionNote(disk["Id"]));
        if (hasMoved)
            StoreAll(target);
    }

    /// <summary>Moves a file to the place of one of the array's disks.</summary>
    static void MoveOver(Entry replaced, string local, Action change)
    {
        UnusedDisks(local);
        change();
        if (File.Exists(local))
            return;
        // Only `change` knows about -Force and -WhatIf. It is undone, because the old disk must go first, which the
        // cluster may refuse.
        File.Move(replaced.Local, local);
        DiskOf(replaced).Write(replaced.Local);
        if (replaced["fills_lun"] == "True")
        {
            Copy(local, replaced.Local, overwrite: true);
            Delete(local);
            return;
        }
        Release(replaced);
        Move(local, replaced.Local, () => File.Move(local, replaced.Local, overwrite: true));
    }

    /// <summary>Deletes the file at a real path, if there is one, and its disk on the array.</summary>
    public static void Delete(string local) => Relocate(local, null, () => File.Delete(local));

    /// <summary>
    /// Writes disks of one VM to files, with their data of one moment or of a checkpoint. Throws LabException.
    /// </summary>
    public static void Download(List<(Entry Disk, string Target)> copies, Guid? checkpoint = null)
    {
        string route = DataRoute(copies.Select(copy => copy.Disk).ToArray());
        using var extents = new BinaryReader(Lab.GetStream(Lab.Query(route, "checkpoint", checkpoint)));
        foreach (var (disk, target) in copies)
            DiskOf(disk).Write(target, ReadDisk(extents).Concat(ZerosOverParents(disk.Local)));
    }

    /// <summary>
    /// Yields zeros wherever a file's parents have data. The array leaves out zeros, so what a guest has erased would
    /// otherwise return.
    /// </summary>
    static IEnumerable<(long, byte[])> ZerosOverParents(string local)
    {
        if (VirtualDisk.TryRead(local) is not { Parent: not null } disk)
            yield break;
        List<string> parents = null;
        try
        {
            parents = ParentsOf(local);
        }
        catch (IOException) { } // a broken chain must not keep the guest's data on the array
        if (parents == null)
        {
            // The parent may return with data in any block.
            for (long offset = 0; offset < disk.Size; offset += disk.BlockSize)
                yield return (offset, new byte[disk.LogicalSector]);
            yield break;
        }
        parents.ForEach(Fill);
        foreach (
            var (offset, data) in parents.SelectMany(VirtualDisk.Extents).Where(extent => extent.Offset < disk.Size)
        )
            yield return (offset, new byte[Math.Min(data.Length, disk.Size - offset)]);
    }

    /// <summary>
    /// Returns the real paths of a disk file's parents, the oldest first. Throws as `DiskChain` does.
    /// </summary>
    static List<string> ParentsOf(string local)
    {
        string host = (WindowsPath.IsOnDrives(local) ? WindowsPath.Locate(local).Host : null) ?? Lab.Node;
        var chain = new DiskChain(
            WindowsPath.FromLocal(Path.GetFullPath(local), host),
            host,
            VirtualDisk.Read(local)
        ).Open();
        return chain.Skip(1).Reverse().Select(parent => parent.Local).ToList();
    }

    static IEnumerable<(long, byte[])> ReadDisk(BinaryReader extents)
    {
        while ((extents.ReadInt64(), extents.ReadInt32()) is (long offset, int length and > 0))
            yield return (offset, extents.ReadBytes(length));
    }

    /// <summary>
    /// Gives the file at a real path its data, if the array stores that. Throws LabException or IOException.
    /// </summary>
    public static void Fill(string local)
    {
        if (Current(local, onlyReads: true) is { Kind: "disk" } disk)
            Download([(disk, disk.Local)]);
        else if (WasExternal(local))
            FillUnlisted(WindowsPath.Canonical(local));
    }

    /// <summary>
    /// Fills an external disk's file without the cluster, which has no quorum or has forgotten the disk.
    /// </summary>
    static void FillUnlisted(string local)
    {
        using var data = OpenOnArray(local);
        if (data == null)
        {
            Gaps.Report("file-lacks-guest-writes", WindowsPath.FromLocal(local));
            return;
        }
        var disk = VirtualDisk.Read(local);
        (disk with { Size = Math.Max(disk.Size, data.ReadInt64()) }).Write(
            local,
            ReadDisk(data).Concat(ZerosOverParents(local))
        );
        // The guest may write again before the lab lists the disk.
        if (File.Exists(OutdatedMark(local)))
            File.WriteAllText(OutdatedMark(local), Stamp(local));
    }

    /// <summary>
    /// Copies a file with its current data. Unlike File.Copy, this keeps a large empty disk from taking real space.
    /// </summary>
    public static void Copy(string source, string target, bool overwrite = false)
    {
        bool isDiskCopy = File.Exists(source) && (VirtualDisk.HasExtension(source) || VirtualDisk.HasExtension(target));
        if (
            !isDiskCopy
            || (File.Exists(target) && !overwrite)
            || WindowsPath.Canonical(source) == WindowsPath.Canonical(target)
        )
        {
            File.Copy(ForReading(source), ForWriting(target), overwrite); // which also has .NET's errors
            RoleFiles.Store(target);
            return;
        }
        WindowsPath.RequireValidNames(target);
        Fill(source);
        if (UnusedDisks(target) is [var replaced])
        {
            if (!TryOverwrite(replaced, source))
                Release(replaced);
            else if (!replaced.IsExternal)
                return;
        }
        using var copy = System.Diagnostics.Process.Start(
            new System.Diagnostics.ProcessStartInfo("cp", new[] { "-p", source, target })
            {
                RedirectStandardError = true,
            }
        );
        string error = copy.StandardError.ReadToEnd();
        copy.WaitForExit();
        if (copy.ExitCode != 0)
            throw new IOException(error.Trim());
        StoreNew(target);
    }

    /// <summary>
    /// Gives a disk that has its own LUN the data of a file, so that its VM keeps that LUN. Returns false for any other
    /// disk, or if it is too small.
    /// </summary>
    static bool TryOverwrite(Entry disk, string source)
    {
        if (
            disk["fills_lun"] != "True"
            || VirtualDisk.TryRead(source) is not { } file
            || file.Size > long.Parse(disk["Size"])
        )
            return false;
        using var data = Lab.TemporaryFile();
        WriteExtents(source, new BinaryWriter(data));
        data.Position = 0;
        Lab.PostStream(DataRoute(disk), data);
        Remember(disk, DiskOf(disk) with { Id = file.Id, DataWriteId = file.DataWriteId });
        if (!disk.IsExternal)
            DiskOf(disk).Write(disk.Local);
        if (file.LogicalSector != 512)
            Gaps.Report("sector-size", Path.GetFileName(disk.Local));
        if (file.Parent != null && !disk.IsExternal)
            Gaps.Report("differencing-disk-merged", Path.GetFileName(disk.Local));
        return true;
    }

    static string DataRoute(params Entry[] disks) =>
        Lab.Query(
            $"windows/files/{string.Join(',', disks.Select(disk => disk["Id"]))}/data",
            "as_node",
            disks[0]["ComputerName"] is "" ? Lab.Node : disks[0]["ComputerName"]
        );

    /// <summary>
    /// Stores each ordinary disk file at or below a real path, as `Store` does. A differencing disk stays a file,
    /// unless a VM lacks it.
    /// </summary>
    public static void StoreAll(string local)
    {
        StoreMissing(entry => IsBelow(entry, local));
        if (SharedPath(local) == null)
            return;
        foreach (
            string file in Directory.Exists(local)
                ? Directory.GetFiles(local, "*", SearchOption.AllDirectories)
                : [local]
        )
            if (
                Path.GetExtension(file).ToLowerInvariant() is ".vhd" or ".vhdx"
                && VirtualDisk.TryRead(file) is { Parent: null }
            )
                Store(file);
    }

    /// <summary>
    /// Stores those of the chosen missing files that exist again, so that their VMs get them. Throws LabException.
    /// </summary>
    public static void StoreMissing(Func<Entry, bool> isChosen)
    {
        foreach (var entry in listed.FindAll(entry => entry.IsMissing && File.Exists(entry.Local) && isChosen(entry)))
            if (
                TryUpdate(Lab.Node)
                && At(entry.Local) is { IsMissing: true }
                && VirtualDisk.TryRead(entry.Local) != null
            )
                Store(
                    entry.Local,
                    VolumeOf(entry.Local) != null ? entry["Path"] : WindowsPath.ForAllHosts(entry.Local)
                );
    }

    /// <summary>Stores a file that was just written, and deletes it if the cluster refuses it.</summary>
    public static void StoreNew(string local)
    {
        FileSystems.ReportIfTooLarge(local);
        RoleFiles.Store(local);
        try
        {
            StoreAll(local);
        }
        catch (LabException)
        {
            File.Delete(local);
            throw;
        }
    }

    /// <summary>
    /// Has the array store the file from which a VM is about to boot, and returns its path for the cluster. Returns
    /// null for a file that is outside the lab's drives, or is external for another VM. Throws LabException.
    /// </summary>
    public static string StoreForBoot(string local)
    {
        if (!WindowsPath.IsOnDrives(local) || Path.GetExtension(local).ToLowerInvariant() is not (".vhd" or ".vhdx"))
            return null;
        if (RoleFiles.Contains(local))
            throw LabException.NotEmulated("A VM on a file server role", "put its disks on a shared volume");
        try
        {
            Update(Lab.Node);
        }
        catch (IOException) when (SharedPath(local) == null)
        {
            Gaps.Report("vm-needs-cluster", WindowsPath.FromLocal(local));
            throw;
        }
        Store(local, SharedPath(local) ?? WindowsPath.ForAllHosts(local));
        var disk = At(local);
        return disk.IsExternal && disk["VMName"] != "" ? null : disk["Path"];
    }

    /// <summary>
    /// Makes an external disk that no VM has any more an ordinary file again, with its data. Throws LabException.
    /// </summary>
    public static void Reclaim(string local)
    {
        if (Current(local) is not { IsExternal: true } disk || disk["VMName"] != "")
            return;
        Download([(disk, local)]);
        Release(disk);
    }

    /// <summary>
    /// Turns an ordinary disk file on a shared volume into a disk on the array. Throws LabException, and then keeps the
    /// file.
    /// </summary>
    public static void Store(string local)
    {
        if (SharedPath(local) is string path)
            Store(local, path);
    }

    /// <summary>Stores a disk file at `path`, which is as for `add-vhd`.</summary>
    static void Store(string local, string path)
    {
        Update(Lab.Node);
        if (Current(local, Lab.Node)?.Kind == "disk")
            return;
        var disk = VirtualDisk.Read(local);
        using var data = Lab.TemporaryFile();
        WriteExtents(local, new BinaryWriter(data));
        long length = data.Length == 0 ? 0 : new FileInfo(local).Length;
        // Any session replaces the file as soon as the lab lists the disk.
        string original = Path.Join(WindowsPath.Root, $".{Guid.NewGuid()}.part");
        File.Move(local, original);
        try
        {
            Upload(path, local, disk, data);
        }
        catch
        {
            File.Move(original, local, overwrite: true);
            throw;
        }
        if (disk.LogicalSector != 512)
            Gaps.Report("sector-size", Path.GetFileName(local));
        if (At(local).IsExternal)
        {
            File.Move(original, local, overwrite: true);
            Remember(At(local), disk);
            return;
        }
        File.Delete(original);
        Remember(At(local), disk);
        (disk with { Parent = null }).Write(local);
        VirtualDisk.Extend(local, length);
        if (disk.Parent != null)
            Gaps.Report("differencing-disk-merged", Path.GetFileName(local));
    }

    static void Upload(string path, string local, VirtualDisk disk, Stream data)
    {
        bool isExternal = VolumeOf(local) == null;
        Lab.Post("add-vhd", Lab.Body("path", path, "size", $"{disk.Size} B", "dynamic", !disk.IsFixed || isExternal));
        Update(Lab.Node);
        if (data.Length == 0)
            return;
        data.Position = 0;
        try
        {
            Lab.PostStream(DataRoute(At(local)), data);
        }
        catch (LabException)
        {
            Release(At(local));
            throw;
        }
    }

    /// <summary>Writes the extents of a disk file, after those of its parents.</summary>
    static void WriteExtents(string local, BinaryWriter writer)
    {
        List<string> files = [.. ParentsOf(local), local];
        files.ForEach(Fill);
        foreach (var (offset, data) in files.SelectMany(VirtualDisk.Extents))
        {
            writer.Write(offset);
            writer.Write(data.Length);
            writer.Write(data);
        }
    }

    /// <summary>Returns the Windows path of a real path on a shared volume, or null for any other.</summary>
    static string SharedPath(string local)
    {
        string path = WindowsPath.Canonical(local);
        bool isOnVolume = listed.Exists(entry =>
            entry.Kind == "volume" && (path + "/").StartsWith(entry.Local + "/", StringComparison.Ordinal)
        );
        return isOnVolume ? WindowsPath.FromLocal(path) : null;
    }

    /// <summary>
    /// Renames the folder of a shared volume. `move` renames the real folder, unless -WhatIf is set. Throws
    /// LabException.
    /// </summary>
    static void RenameVolume(Entry volume, string target, Action move)
    {
        target = WindowsPath.Canonical(target);
        if (Path.GetDirectoryName(target) != Path.GetDirectoryName(volume.Local))
            throw LabException.NotEmulated("Moving the folder of a shared volume out of C:\\ClusterStorage");
        if (Below(volume.Local).Exists(entry => entry.Kind != "volume"))
            throw LabException.NotEmulated(
                "Renaming the folder of a shared volume that is in use",
                "move or remove its VMs and virtual disks first"
            );
        move();
        if (Directory.Exists(volume.Local))
            return;
        try
        {
            Lab.Post("rename-disk", Lab.Body("disk", volume["Path"], "folder", Path.GetFileName(target)));
        }
        catch (LabException)
        {
            Directory.Move(target, volume.Local);
            throw;
        }
    }

    /// <summary>
    /// Removes disks from the array. A VM's drive keeps its path, and an external disk keeps its file. Throws
    /// LabException.
    /// </summary>
    static void Release(params Entry[] disks)
    {
        foreach (var disk in disks)
            Lab.Post("remove-vhd", Lab.Body("path", disk["Path"]));
        if (disks.Length > 0)
            Update(Lab.Node); // any earlier, it would create the files of the other disks again
        foreach (var disk in disks)
        {
            File.Delete(OutdatedMark(disk.Local));
            File.Delete(DescriptionNote(disk["Id"]));
        }
    }
}
