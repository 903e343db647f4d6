using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace HvCluster;

/// <summary>
/// Keeps the folders of the shared volumes and the files of the VMs in the drives, as the API's `files` lists them.
///
/// The array stores the data of each virtual disk. Its file here has the same format and size, and gets the data when a
/// script copies or reads it. Each file that this class creates is noted in a folder, so that any session can remove it
/// once the lab no longer has it.
/// </summary>
public static class LabFiles
{
    /// <summary>A file or folder. `Kind` is volume, configuration, disk (stored on the array) or attached (an ordinary file).</summary>
    public sealed record Entry(string Local, JsonElement Row)
    {
        public string this[string field] => Row.GetProperty(field).ToString();
        public string Kind => this["kind"];
        public bool InUse => Row.GetProperty("InUse").GetBoolean();
    }

    const string ConfigurationText = "This is not a Hyper-V configuration file. hvcluster keeps the configuration in the cluster database.\n";
    static readonly object Updating = new();
    static Lab.Listing applied;
    static Dictionary<string, Entry> entries = new();
    static List<Entry> listed = new();

    /// <summary>What the lab had at the last update.</summary>
    public static IEnumerable<Entry> Entries => listed;

    static string Notes => Path.Join(WindowsPath.Root, ".lab-files");

    static string NoteOf(string local) => Path.Join(Notes, Convert.ToHexString(SHA256.HashData(Encoding.UTF8.GetBytes(local))));

    /// <summary>Brings the files up to date. Throws IOException if `node` cannot reach the shared volumes.</summary>
    public static void Update(string node)
    {
        lock (Updating)
        {
            Lab.Listing listing;
            try { listing = Lab.Recent(Lab.Query("windows/files", "as_node", node)); }
            catch (LabException error) { throw new IOException($"The shared volumes are unavailable. hvcluster: {error.Message}"); }
            if (listing == applied) return;
            Directory.CreateDirectory(Notes);
            var found = new Dictionary<string, Entry>(StringComparer.OrdinalIgnoreCase);
            var all = listing.Rows.ConvertAll(row => new Entry(LocalOf(row, node), row));
            foreach (var entry in all.Where(each => each.Local != null))
            {
                if (!found.TryAdd(entry.Local, entry) && entry.InUse && entry.Kind == found[entry.Local].Kind) found[entry.Local] = entry;
                if (entry.Kind != "attached") Create(entry);
            }
            foreach (string note in Directory.GetFiles(Notes).Except(found.Keys.Select(NoteOf))) Remove(note);
            (applied, entries, listed) = (listing, found, all);
        }
    }

    /// <summary>Returns the real path of a row, or null if it is on a share or drive that the lab does not have.</summary>
    static string LocalOf(JsonElement row, string node)
    {
        string path = row.GetProperty("Path").GetString(), host = row.GetProperty("ComputerName").GetString() ?? node;
        bool exists = path.StartsWith("C:", StringComparison.OrdinalIgnoreCase) || path.StartsWith(@"\\?\Volume{");
        return exists ? WindowsPath.Canonical(WindowsPath.InStoredCase(WindowsPath.Place(path, host))) : null;
    }

    static void Create(Entry entry)
    {
        string note = NoteOf(entry.Local), identity = $"{Path.GetRelativePath(WindowsPath.Root, entry.Local)}\n{entry["Id"]}";
        if (entry.Kind == "disk") identity += $"\n{entry["Size"]}";
        if (Path.Exists(entry.Local) && File.Exists(note) && File.ReadAllText(note) == identity) return;
        Directory.CreateDirectory(entry.Kind == "volume" ? entry.Local : Path.GetDirectoryName(entry.Local));
        if (entry.Kind == "configuration") File.WriteAllText(entry.Local, ConfigurationText);
        if (entry.Kind == "disk") DiskOf(entry).Write(entry.Local);
        File.WriteAllText(note, identity);
    }

    static void Remove(string note)
    {
        try
        {
            string local = Path.Join(WindowsPath.Root, File.ReadAllText(note).Split('\n')[0]);
            if (File.Exists(local)) File.Delete(local);
            else if (local != WindowsPath.Root && Directory.Exists(local) && !Directory.EnumerateFiles(local, "*", SearchOption.AllDirectories).Any())
                Directory.Delete(local, true);
            File.Delete(note);
        }
        catch (Exception error) when (error is FileNotFoundException or DirectoryNotFoundException) { } // another session was faster
    }

    /// <summary>Describes a disk on the array. Only its file has the block and sector sizes that a script chose.</summary>
    static VirtualDisk DiskOf(Entry disk)
    {
        var id = Guid.Parse(disk["Id"]);
        var earlier = listed.Find(entry => entry.Kind == "disk" && entry["Id"] == disk["Id"]) ?? disk;
        var format = VirtualDisk.For(disk.Local, 0);
        if (VirtualDisk.TryRead(earlier.Local) is { } file && file.Id == id && file.IsVhdx == format.IsVhdx) format = file;
        return format with { Size = long.Parse(disk["Size"]), IsFixed = disk.Row.GetProperty("IsFixed").GetBoolean(), Id = id };
    }

    /// <summary>Returns what the lab knew about a real path at the last update, or null.</summary>
    public static Entry At(string local) => entries.GetValueOrDefault(WindowsPath.Canonical(local));

    /// <summary>Returns the entries at or below a real path.</summary>
    public static List<Entry> Below(string local)
    {
        string prefix = WindowsPath.Canonical(local) + "/";
        return entries.Values.Where(each => (each.Local + "/").StartsWith(prefix, StringComparison.OrdinalIgnoreCase)).ToList();
    }

    /// <summary>Writes disks of one VM to files, with their data of one moment or of a checkpoint. Throws LabException.</summary>
    public static void Download(List<(Entry Disk, string Target)> copies, Guid? checkpoint = null)
    {
        string route = DataRoute(copies.Select(copy => copy.Disk).ToArray());
        using var extents = new BinaryReader(Lab.GetStream(Lab.Query(route, "checkpoint", checkpoint)));
        IEnumerable<(long, byte[])> ReadDisk()
        {
            while ((extents.ReadInt64(), extents.ReadInt32()) is (long offset, int length and > 0)) yield return (offset, extents.ReadBytes(length));
        }
        foreach (var (disk, target) in copies) DiskOf(disk).Write(target, ReadDisk());
    }

    /// <summary>Gives the file at a real path its data, if the array stores that. Throws LabException.</summary>
    public static void Fill(string local)
    {
        if (At(local) is { Kind: "disk" } disk) Download([(disk, disk.Local)]);
    }

    /// <summary>Copies a file with its current data. Unlike File.Copy, this keeps a large empty disk from taking real space.</summary>
    public static void Copy(string source, string target)
    {
        Fill(source);
        using var copy = System.Diagnostics.Process.Start(
            new System.Diagnostics.ProcessStartInfo("cp", new[] { "-p", source, target }) { RedirectStandardError = true });
        string error = copy.StandardError.ReadToEnd();
        copy.WaitForExit();
        if (copy.ExitCode != 0) throw new IOException(error.Trim());
        StoreNew(target);
    }

    static string DataRoute(params Entry[] disks) => Lab.Query(
        $"windows/files/{string.Join(',', disks.Select(disk => disk["Id"]))}/data", "as_node", disks[0]["ComputerName"] is "" ? Lab.Node : disks[0]["ComputerName"]);

    /// <summary>Stores each ordinary disk file at or below a real path, as `Store` does. A differencing disk stays a file.</summary>
    public static void StoreAll(string local)
    {
        if (SharedPath(local) == null) return;
        foreach (string file in Directory.Exists(local) ? Directory.GetFiles(local, "*", SearchOption.AllDirectories) : [local])
            if (Path.GetExtension(file).ToLowerInvariant() is ".vhd" or ".vhdx" && VirtualDisk.TryRead(file) is { Parent: "" }) Store(file);
    }

    /// <summary>Stores a file that was just written, and deletes it if the cluster refuses it.</summary>
    public static void StoreNew(string local)
    {
        try { StoreAll(local); }
        catch (LabException)
        {
            File.Delete(local);
            throw;
        }
    }

    /// <summary>Turns an ordinary disk file on a shared volume into a disk on the array. Throws LabException, and then keeps the file.</summary>
    public static void Store(string local)
    {
        if (SharedPath(local) is not string path) return;
        Update(Lab.Node);
        if (At(local)?.Kind == "disk") return;
        var disk = VirtualDisk.Read(local);
        using var data = Lab.TemporaryFile();
        WriteExtents(local, new BinaryWriter(data));
        // Any session replaces the file as soon as the lab lists the disk.
        string original = Path.Join(WindowsPath.Root, $".{Guid.NewGuid()}.part");
        File.Move(local, original);
        try { Upload(path, local, disk, data); }
        catch
        {
            File.Move(original, local, overwrite: true);
            throw;
        }
        File.Delete(original);
        (disk with { Id = Guid.Parse(At(local)["Id"]), Parent = "", ParentId = Guid.Empty }).Write(local);
        if (disk.Parent != "") Gaps.Report("differencing-disk-merged", Path.GetFileName(local));
        if (disk.LogicalSector != 512) Gaps.Report("sector-size", Path.GetFileName(local));
    }

    static void Upload(string path, string local, VirtualDisk disk, Stream data)
    {
        Lab.Post("add-vhd", Lab.Body("path", path, "size", $"{disk.Size} B", "dynamic", !disk.IsFixed));
        Update(Lab.Node);
        if (data.Length == 0) return;
        data.Position = 0;
        try { Lab.PostStream(DataRoute(At(local)), data); }
        catch (LabException)
        {
            Release(At(local));
            throw;
        }
    }

    static void WriteExtents(string local, BinaryWriter writer)
    {
        Fill(local);
        var disk = VirtualDisk.Read(local);
        if (disk.Parent != "") WriteExtents(WindowsPath.ToLocal(disk.Parent), writer);
        foreach (var (offset, data) in disk.Extents(local))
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
        bool isOnVolume = listed.Exists(entry => entry.Kind == "volume" && (path + "/").StartsWith(entry.Local + "/", StringComparison.Ordinal));
        return isOnVolume ? "C:" + path[WindowsPath.Root.Length..].Replace('/', '\\') : null;
    }

    /// <summary>Removes a disk from the array. If its file still exists, that becomes an ordinary one. Throws LabException.</summary>
    public static void Release(Entry disk)
    {
        if (disk["VMName"] != "")
        {
            Lab.Post("remove-device", Lab.Body("vm", disk["VMName"], "device", disk["device"]));
            Gaps.Report("drive-removed-with-file", disk["VMName"]);
        }
        File.Delete(NoteOf(disk.Local));
        Lab.Post("remove-vhd", Lab.Body("path", disk["Path"]));
        Update(Lab.Node);
    }
}
