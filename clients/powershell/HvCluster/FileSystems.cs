using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text.Json;
using System.Threading;

namespace HvCluster;

/// <summary>
/// Decides whether a path can be used now. Every path belongs to a host's drive, which the API's `computers` list, or
/// to one of the volumes and shares of its `file-systems`. A session's own drives always work, because a script
/// outlives its node.
/// </summary>
public static class FileSystems
{
    const StringComparison AnyCase = StringComparison.OrdinalIgnoreCase;
    const string NoNetworkPath = "The network path was not found",
        NotReady = "The device is not ready";
    const int MaxPauseMs = 20_000;

    /// <summary>
    /// When a wait for each paused volume was last given up, so that one command does not wait again and again.
    /// </summary>
    static readonly ConcurrentDictionary<string, long> GaveUpAt = new();

    static string Text(JsonElement row, string field) => row.GetProperty(field).GetString();

    static string[] LettersOf(JsonElement computer) =>
        computer.GetProperty("drives").EnumerateArray().Select(letter => letter.GetString()).ToArray();

    internal static JsonElement? Known(string host)
    {
        foreach (var computer in Lab.Computers)
            if (host.Equals(Text(computer, "name"), AnyCase))
                return computer;
        return null;
    }

    /// <summary>The letters of the drives of this session's node.</summary>
    internal static string[] OwnLetters => Known(Lab.Node) is { } computer ? LettersOf(computer) : ["C"];

    /// <summary>Records that a drive is missing, and returns the error.</summary>
    public static LabException MissingDrive(string letter) =>
        LabException.NotEmulated(
            $"The drive {letter.ToUpperInvariant()}",
            "add it to the lab file as [[windows.drive]]"
        );

    static DirectoryNotFoundException AsIOError(LabException missing) => new(missing.Message, missing);

    /// <summary>
    /// Returns the real folder of a host's drive. Throws IOException if there is no such host or drive.
    /// </summary>
    internal static string DriveOf(string host, string letter)
    {
        if (letter == "C" && host.Equals(Lab.Node, AnyCase))
            return WindowsPath.Drive(Lab.Node);
        var computer = Known(host) ?? Reach(host);
        bool ofRole = !LettersOf(computer).Contains(letter);
        if (ofRole && !RoleFiles.Letters.Contains(letter))
            throw AsIOError(MissingDrive(letter));
        return WindowsPath.Drive(Text(computer, "name"), letter, ofRole);
    }

    /// <summary>Returns false for a path on a drive that `host` lacks, without reporting that.</summary>
    internal static bool HasDrive(string host, string path) =>
        path[1] != ':' || Known(host) is not { } computer || LettersOf(computer).Contains(path[..1].ToUpperInvariant());

    static JsonElement Reach(string host)
    {
        try
        {
            return Lab.Recent("computers/" + Uri.EscapeDataString(host)).Rows[0];
        }
        catch (LabException error)
        {
            throw new IOException($"{NoNetworkPath}. hvcluster: {error.Message}");
        }
    }

    /// <summary>
    /// Throws IOException unless `node` can use a real path on the lab's drives, and brings a volume's files up to
    /// date.
    /// </summary>
    internal static void Require(string local, string node, bool needsSpace = false)
    {
        var (host, path) = WindowsPath.Locate(local);
        OpenFiles.Watch();
        if (host != null && !host.Equals(Lab.Node, AnyCase))
            Reach(host);
        switch (path.TrimEnd('\\').Split('\\'))
        {
            case ["", "", _, _, ..] or [[_, ':'], ..] when RoleFiles.Contains(local):
                RoleFiles.Require(local, node);
                break;
            case ["", "", "?", var volume, ..]:
                RequireVolume($@"\\?\{volume}", node, needsSpace);
                break;
            case ["", "", var server, var share, ..]:
                RequireShare($@"\\{server}\{share}", node);
                break;
            case ["C:", var folder, var volume, ..]
                when WindowsPath.IsShared(path) && !volume.AsSpan().ContainsAny('*', '?'):
                RequireVolume($@"C:\{folder}\{volume}", host ?? node, needsSpace);
                break;
            case ["C:", ..] when WindowsPath.IsShared(path + @"\"):
                LabFiles.TryUpdate(host ?? node);
                break;
        }
    }

    /// <summary>Returns whether this session can use a path.</summary>
    public static bool IsAvailable(string path) => IsAvailable(path, Lab.Node);

    public static bool IsAvailable(string path, string node)
    {
        try
        {
            WindowsPath.ToLocal(path, node);
        }
        catch (IOException)
        {
            return false;
        }
        return true;
    }

    /// <summary>
    /// Returns whether the host, volume or share of a real path is down. Unlike `Require`, this neither waits nor
    /// changes files.
    /// </summary>
    internal static bool HasFailed(string local)
    {
        var (host, path) = WindowsPath.Locate(local);
        try
        {
            if (host == null)
                foreach (var row in Rows(Lab.Node).Where(row => path.StartsWith(Text(row, "Path") + @"\", AnyCase)))
                {
                    if (Text(row, "problem") != "")
                        return !row.GetProperty("paused").GetBoolean();
                    host = Text(row, "host");
                }
            if (host != null && !host.Equals(Lab.Node, AnyCase))
                Reach(host);
            return false;
        }
        catch (Exception error) when (error is IOException or LabException)
        {
            return true;
        }
    }

    /// <summary>Reports a new file that is larger than the free space of a host's drive.</summary>
    public static void ReportIfTooLarge(string local)
    {
        if (
            !WindowsPath.IsOnDrives(local)
            || WindowsPath.Locate(WindowsPath.Canonical(local)) is not (string host, var path)
        )
            return;
        List<JsonElement> drives;
        try
        {
            drives = Lab.Recent(Lab.Query("windows/cim/Win32_LogicalDisk", "as_node", host)).Rows;
        }
        catch (LabException) when (host.Equals(Lab.Node, AnyCase))
        {
            // the script has outlived its node
            return;
        }
        foreach (var drive in drives)
            if (
                path.StartsWith(Text(drive, "DeviceID"))
                && new FileInfo(local).Length > drive.GetProperty("FreeSpace").GetInt64()
            )
                Gaps.Report("drive-never-fills", WindowsPath.FromLocal(local));
    }

    static List<JsonElement> Rows(string node) => Lab.Recent(Lab.Query("windows/file-systems", "as_node", node)).Rows;

    static void RequireShare(string root, string node)
    {
        var share = Find(root, node, NoNetworkPath) ?? throw MissingShare(root, node);
        if (Text(share, "problem") != "")
            throw new IOException($"{NoNetworkPath}: '{root}'. hvcluster: {Text(share, "problem")}");
        if (Text(share, "host") is string host)
            Reach(host);
        Directory.CreateDirectory(WindowsPath.InStoredCase(WindowsPath.Place(Text(share, "Path"), node)));
    }

    static IOException MissingShare(string root, string node)
    {
        string server = root[..(root.LastIndexOf('\\') + 1)];
        var others = Rows(node)
            .Where(row => Text(row, "role") != null)
            .Select(row => Text(row, "Path"))
            .Where(path => path.StartsWith(server, AnyCase))
            .ToList();
        return others.Count == 0
            ? AsIOError(LabException.NotEmulated($"The share {root}", "add it to the lab file as [[windows.share]]"))
            : new IOException(
                $"The network name cannot be found: '{root}'. hvcluster: use {string.Join(" or ", others)}, or create the share with New-SmbShare"
            );
    }

    static void RequireVolume(string root, string node, bool needsSpace)
    {
        JsonElement Current() =>
            Find(root, node, NotReady)
            ?? throw new DirectoryNotFoundException(
                $"'{root}' is not on a Cluster Shared Volume. Get-ClusterSharedVolume lists their folders."
            );
        long start = Environment.TickCount64;
        bool hasJustWaited = GaveUpAt.TryGetValue(root, out long gaveUp) && start - gaveUp < MaxPauseMs;
        var volume = Current();
        while (volume.GetProperty("paused").GetBoolean() && !hasJustWaited)
        {
            Thread.Sleep(100);
            volume = Current();
            hasJustWaited = Environment.TickCount64 - start > MaxPauseMs;
            if (hasJustWaited)
                GaveUpAt[root] = Environment.TickCount64;
        }
        if (Text(volume, "problem") != "")
            throw new IOException($"{NotReady}: '{root}'. hvcluster: {Text(volume, "problem")}");
        if (needsSpace && volume.GetProperty("full").GetBoolean())
            throw new IOException($"There is not enough space on the disk: '{root}'.");
        LabFiles.Update(node);
    }

    static JsonElement? Find(string root, string node, string windowsError)
    {
        try
        {
            foreach (var row in Rows(node))
                if (root.Equals(Text(row, "Path"), AnyCase))
                    return row;
            return null;
        }
        catch (LabException error)
        {
            throw new IOException($"{windowsError}: '{root}'. hvcluster: {error.Message}");
        }
    }
}
