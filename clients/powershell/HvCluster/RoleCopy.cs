using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Runspaces;
using System.Runtime.InteropServices;
using System.Security.Cryptography;
using System.Text.Json;
using Microsoft.Win32.SafeHandles;

namespace HvCluster;

/// <summary>
/// This process's copy of one drive or share of a file server role. Its paths start with a slash. `RoleFiles` holds the
/// lock.
///
/// 1. An append sends only the new bytes, which the server adds to whatever the file has by then.
/// 2. Any other write or deletion names the version that this copy has, and fails if the LUN has another. Only an empty
/// folder is deleted. 3. A file that is being replaced is stored when it is closed, so that a refusal leaves the old
/// contents. 4. A fetch never touches a file that is open or has changes.
/// </summary>
sealed class RoleCopy(string local)
{
    const int MaxAgeMs = 1000,
        MaxFileBytes = 8 << 20,
        ReadOnlyCloseOnExec = 0x80000;

    /// <summary>
    /// The version of a file after an append, when the LUN may have more than the copy. It matches no real version.
    /// </summary>
    const string Outdated = "outdated";

    /// <summary>For a real path, whether the command that last opened it for writing appends.</summary>
    internal static readonly Dictionary<string, Func<bool>> IsAppend = new();

    /// <summary>
    /// An item on the LUN, and what its local copy was when it was last fetched or stored. A folder has only nulls.
    /// </summary>
    sealed record Item(string Version = null, string Stamp = null, int Length = 0, byte[] Hash = null);

    readonly Dictionary<string, Item> stored = new();
    readonly HashSet<string> reported = new();
    readonly DateTime createdAt = DateTime.UtcNow;
    string role,
        folder;
    object updatedFor;
    long updatedAt;

    internal string Local => local;

    string Route(string kind, string path) =>
        Lab.Query($"windows/files/roles/{Uri.EscapeDataString(role)}/{kind}", "path", folder + path);

    static string Text(JsonElement row, string field) => row.GetProperty(field).GetString();

    static string Stamp(FileSystemInfo item) =>
        item is FileInfo file ? $"{file.Length} {file.LastWriteTimeUtc.Ticks}" : null;

    static bool IsAtOrBelow(string path, string top) => (path + "/").StartsWith(top + "/", StringComparison.Ordinal);

    /// <summary>
    /// Fetches what has changed on the LUN. A cmdlet for files asks many times, and is answered once.
    /// </summary>
    internal void Update(string currentRole, string currentFolder)
    {
        object command = Gaps.Hidden(
            Runspace.DefaultRunspace,
            "ExecutionContext",
            "CurrentCommandProcessor",
            "Command"
        );
        bool runsNoScript = command is Cmdlet && command.GetType().Assembly != typeof(Cmdlet).Assembly;
        if (runsNoScript && command == updatedFor && Environment.TickCount64 - updatedAt < MaxAgeMs)
            return;
        if (RoleFiles.CurrentMove != null && role != null)
            return;
        (role, folder) = (currentRole, currentFolder);
        Directory.CreateDirectory(local);
        try
        {
            Fetch(Lab.List(Route("tree", "")).Rows);
        }
        catch (LabException error)
        {
            throw new IOException(
                $"The network path was not found: '{WindowsPath.FromLocal(local)}'. hvcluster: {error.Message}"
            );
        }
        (updatedFor, updatedAt) = (command, Environment.TickCount64);
    }

    void Fetch(List<JsonElement> rows)
    {
        var versions = rows.ToDictionary(row => Text(row, "path"), row => Text(row, "version"));
        foreach (var (path, item) in stored.ToList())
        {
            bool isGone =
                !versions.TryGetValue(path, out string version) || (version == null) != (item.Version == null);
            if (isGone && !IsInUse(path))
                Forget(path);
        }
        foreach (var row in rows)
        {
            string path = Text(row, "path"),
                version = Text(row, "version");
            bool isOutside = path.Split('/').Contains(".."); // any WebDAV client can choose the names
            if (isOutside || (stored.TryGetValue(path, out var known) && known.Version == version))
                continue;
            if (version == null)
            {
                Directory.CreateDirectory(local + path);
                stored[path] = new();
            }
            else if (!IsInUse(path))
                Download(path, version, DateTime.UnixEpoch.AddSeconds(row.GetProperty("modified").GetInt64()));
            else if (known?.Version != Outdated)
                Gaps.Report("file-lock-is-local", WindowsPath.FromLocal(local + path));
        }
    }

    void Download(string path, string version, DateTime modified)
    {
        byte[] content;
        try
        {
            using var reader = new BinaryReader(Lab.GetStream(Route("data", path)));
            content = reader.ReadBytes((int)reader.BaseStream.Length);
        }
        catch (LabException error) when (error.Status == 404)
        {
            // it was deleted after the listing
            return;
        }
        File.Delete(local + path); // it may be read-only
        File.WriteAllBytes(local + path, content);
        File.SetLastWriteTimeUtc(local + path, modified);
        stored[path] = new(version, Stamp(new FileInfo(local + path)), content.Length, SHA256.HashData(content));
    }

    /// <summary>Returns whether a file, or any file in a folder, is open or has changes that are not stored.</summary>
    bool IsInUse(string path)
    {
        if (Directory.Exists(local + path))
            return Directory.EnumerateFileSystemEntries(local + path).Any(child => IsInUse(child[local.Length..]));
        return File.Exists(local + path)
            && (IsOpen(path) || stored.GetValueOrDefault(path)?.Stamp != Stamp(new FileInfo(local + path)));
    }

    bool IsOpen(string path)
    {
        if (!File.Exists(local + path))
            return false;
        try
        {
            File.OpenHandle(local + path, share: FileShare.None).Dispose();
        }
        catch (IOException)
        {
            return true;
        }
        return false;
    }

    void Forget(string path)
    {
        if (Directory.Exists(local + path))
            Directory.Delete(local + path, recursive: true);
        else if (File.Exists(local + path))
            File.Delete(local + path);
        stored.Remove(path);
    }

    /// <summary>Returns the stamp of each local item, and reports the attributes that the LUN does not keep.</summary>
    Dictionary<string, string> Scan()
    {
        var stamps = new Dictionary<string, string>();
        if (!Directory.Exists(local))
            return stamps;
        foreach (var item in new DirectoryInfo(local).EnumerateFileSystemInfos("*", SearchOption.AllDirectories))
        {
            stamps[item.FullName[local.Length..]] = Stamp(item);
            bool isRedatedFolder =
                item is DirectoryInfo
                && (
                    item.LastWriteTimeUtc < createdAt.AddMinutes(-1)
                    || item.LastWriteTimeUtc > DateTime.UtcNow.AddMinutes(1)
                );
            if ((isRedatedFolder || item.Attributes.HasFlag(FileAttributes.ReadOnly)) && reported.Add(item.FullName))
                Gaps.Report("file-attribute-is-local", WindowsPath.FromLocal(item.FullName));
        }
        return stamps;
    }

    List<string> Unstored(Dictionary<string, string> stamps) =>
        stamps
            .Keys.Where(path => !stored.TryGetValue(path, out var item) || item.Stamp != stamps[path])
            .Order(StringComparer.Ordinal)
            .ToList();

    /// <summary>
    /// Writes the changes to the LUN. Deletions come last, so that a failed move loses nothing. Throws IOException.
    /// </summary>
    /// <param name="evenIfOpen">Chooses the real paths that are stored although they are still being written.</param>
    internal void Store(Func<string, bool> evenIfOpen)
    {
        if (!Directory.Exists(local))
            stored.Clear(); // the copy was lost, which must not empty the LUN
        var stamps = Scan();
        string current = null;
        try
        {
            foreach (string path in Unstored(stamps))
            {
                bool isBeingReplaced = stored.ContainsKey(path) && !Appends(path) && IsOpen(path);
                if (!isBeingReplaced || evenIfOpen(local + path))
                    Send(current = path, stamps[path]);
            }
            foreach (string path in stored.Keys.Where(path => !stamps.ContainsKey(path)).ToList())
                Delete(current = path);
        }
        catch (LabException error)
        {
            throw new IOException(
                $"A change to '{WindowsPath.FromLocal(local + current)}' was not stored. hvcluster: {error.Message}{Undo(stamps, current)}"
            );
        }
    }

    bool Appends(string path) => IsAppend.GetValueOrDefault(local + path)?.Invoke() == true;

    void Send(string path, string stamp)
    {
        if (stored.TryGetValue(path, out var old) && (old.Stamp == null) != (stamp == null))
            Delete(path);
        if (stamp == null)
        {
            Lab.Post(Route("folder", path), Lab.Body());
            stored[path] = new();
            return;
        }
        old = stored.GetValueOrDefault(path);
        byte[] content = ReadDespiteLock(path);
        int oldLength = old?.Length ?? 0;
        bool hasOnlyGrown =
            old == null
            || (content.Length > oldLength && SHA256.HashData(content.AsSpan(0, oldLength)).SequenceEqual(old.Hash));
        string version = Outdated;
        if (Appends(path) && hasOnlyGrown)
            Lab.PostStream(Route("append", path), new MemoryStream(content[oldLength..]));
        else
        {
            long modified = new DateTimeOffset(File.GetLastWriteTimeUtc(local + path)).ToUnixTimeSeconds();
            string route = Lab.Query(Route("data", path), "version", old?.Version, "modified", Math.Max(modified, 0));
            version = Text(Lab.PostStream(route, new MemoryStream(content)), "version");
        }
        stored[path] = new(version, stamp, content.Length, SHA256.HashData(content));
        if (!IsOpen(path))
            IsAppend.Remove(local + path);
    }

    /// <summary>
    /// Returns the contents of a file, which .NET would not open if its writer shares nothing. Throws LabException if
    /// it is too large.
    /// </summary>
    byte[] ReadDespiteLock(string path)
    {
        int descriptor = open(local + path, ReadOnlyCloseOnExec);
        if (descriptor < 0)
            throw new LabException("The file cannot be read.");
        using var reader = new BinaryReader(
            new FileStream(new SafeFileHandle(descriptor, ownsHandle: true), FileAccess.Read)
        );
        long length = reader.BaseStream.Length;
        if (length > MaxFileBytes)
            throw LabException.NotEmulated($"A file of more than {MaxFileBytes >> 20} MiB on a file server role");
        return reader.ReadBytes((int)length);
    }

    /// <summary>Deletes an item, after those in it that this copy knows.</summary>
    void Delete(string top)
    {
        foreach (
            string path in stored
                .Keys.Where(path => IsAtOrBelow(path, top))
                .OrderDescending(StringComparer.Ordinal)
                .ToList()
        )
        {
            Lab.Post(Lab.Query(Route("delete", path), "version", stored[path].Version), Lab.Body());
            stored.Remove(path);
        }
    }

    /// <summary>
    /// Takes back the changes that were not stored. Their files may be the only copies, so this returns a sentence that
    /// says where they are.
    /// </summary>
    string Undo(Dictionary<string, string> stamps, string failed)
    {
        string kept = Path.Join(WindowsPath.Drive(Lab.Node), "Windows/Temp", $"unsaved-{Guid.NewGuid():N}");
        // Another writer's file gets its own attempt.
        var unstored = Unstored(stamps).FindAll(path => path == failed || !IsOpen(path));
        foreach (string path in unstored)
        {
            string source =
                RoleFiles.CurrentMove is { } move && IsAtOrBelow(local + path, move.Target)
                    ? move.Source + (local + path)[move.Target.Length..]
                    : null;
            if (stamps[path] == null)
            {
                if (source != null)
                    Directory.CreateDirectory(source);
                continue;
            }
            string place = source == null || Path.Exists(source) ? kept + path : source;
            Directory.CreateDirectory(Path.GetDirectoryName(place));
            File.Move(local + path, place);
        }
        foreach (string path in unstored.Concat(stored.Keys.Where(path => !stamps.ContainsKey(path))).ToList())
            Forget(path);
        updatedFor = null;
        return Directory.Exists(kept) ? $" The unsaved files are in {WindowsPath.FromLocal(kept)}" : "";
    }

    [DllImport("libc")]
    static extern int open(string path, int flags);
}
