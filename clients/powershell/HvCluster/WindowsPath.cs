using System;
using System.IO;
using System.Linq;
using System.Text.RegularExpressions;

namespace HvCluster;

/// <summary>
/// Translates between Windows paths and the folder that holds the lab's files. `FileSystems` says whether they are
/// available.
///
///   C:\x, \\HOST\c$\x        HOST/x
///   D:\x, \\HOST\d$\x        .drives/HOST/D/x
///   C:\ClusterStorage\x      ClusterStorage/x, through the link HOST/ClusterStorage
///   \\?\Volume{ID}\x         .volumes/Volume{ID}/x
///   \\SERVER\SHARE\x         .shares/SERVER/SHARE/x
///
/// The drives and shares of file server roles have the same places below `RoleFiles.Root`.
/// </summary>
public static class WindowsPath
{
    const string Shared = "ClusterStorage",
        Volumes = ".volumes",
        Drives = ".drives",
        Shares = ".shares",
        VolumePrefix = @"\\?\";
    const StringComparison AnyCase = StringComparison.OrdinalIgnoreCase;

    /// <summary>The folder with all drives, or null outside a session.</summary>
    public static readonly string Root = Path.GetDirectoryName(Environment.GetEnvironmentVariable("HVC_DRIVE"));

    public static bool IsOnDrives(string local) =>
        Root != null && local.StartsWith(Root + "/", StringComparison.Ordinal);

    /// <summary>Returns true for a path that starts with a drive letter or with two backslashes.</summary>
    public static bool IsRooted(string path) =>
        path.StartsWith(@"\\") || (path.Length > 1 && path[1] == ':' && char.IsAsciiLetter(path[0]));

    /// <summary>Returns true for a Windows path on a Cluster Shared Volume.</summary>
    public static bool IsShared(string path) => path.Replace('/', '\\').StartsWith($@"C:\{Shared}\", AnyCase);

    /// <summary>Returns the folder that is a drive of `node`, and creates it if needed.</summary>
    public static string Drive(string node, string letter = "C", bool ofRole = false)
    {
        if (letter != "C")
            return Directory.CreateDirectory(Path.Join(ofRole ? RoleFiles.Root : Root, Drives, node, letter)).FullName;
        string drive = Path.Join(Root, node),
            link = Path.Join(drive, Shared);
        if (Directory.Exists(link))
            return drive;
        Directory.CreateDirectory(drive);
        Directory.CreateDirectory(Path.Join(Root, Shared));
        try
        {
            Directory.CreateSymbolicLink(link, $"../{Shared}");
        }
        catch (IOException) when (Directory.Exists(link)) { } // another session was faster
        return drive;
    }

    /// <summary>
    /// Returns the real path of a Windows path, as `node` means it. The parts that exist get their stored case. Any
    /// other path is returned as it is. Throws IOException if the drive, volume or share does not exist or is
    /// unavailable.
    /// </summary>
    public static string ToLocal(string path, string node = null)
    {
        if (Root == null || string.IsNullOrEmpty(path))
            return path;
        string local = Place(path, node ?? Lab.Node);
        if (!IsOnDrives(local))
            return local;
        FileSystems.Require(local, node ?? Lab.Node);
        return InStoredCase(local);
    }

    /// <summary>
    /// Returns the Windows path of a real path on the lab's drives, and the host that writes it so, or null if every
    /// host does.
    /// </summary>
    public static (string Host, string Path) Locate(string local)
    {
        if (local[(Root.Length + 1)..].Split('/', 3) is [RoleFiles.Folder, _, var inCopy])
            return Locate($"{Root}/{inCopy}");
        static string Joined(string[] parts) => string.Join('\\', parts);
        return local[(Root.Length + 1)..].Split('/') switch
        {
            [Volumes, .. var rest] => (null, VolumePrefix + Joined(rest)),
            [Shares, .. var rest] => (null, $@"\\{Joined(rest)}"),
            [Drives, var host, var letter, .. var rest] => (host, $@"{letter}:\{Joined(rest)}"),
            [Shared, ..] all => (null, $@"C:\{Joined(all)}"),
            [var host, .. var rest] when host != "" && host[0] != '.' => (host, $@"C:\{Joined(rest)}"),
            _ => (null, local),
        };
    }

    /// <summary>
    /// Returns the Windows path of a real path, as `node` would write it. Any other path is returned as it is.
    /// </summary>
    public static string FromLocal(string local, string node = null)
    {
        if (!IsOnDrives(local))
            return local;
        var (host, path) = Locate(local);
        return host == null || host.Equals(node ?? Lab.Node, AnyCase)
            ? path
            : $@"\\{host}\{char.ToLowerInvariant(path[0])}${path[2..]}";
    }

    /// <summary>
    /// Returns the Windows path of a real path that means the same on every host, as the cluster stores it.
    /// </summary>
    public static string ForAllHosts(string local) => FromLocal(Canonical(local), node: "");

    /// <summary>
    /// Returns the one name of a real path on a shared volume, which each node reaches through its own link.
    /// </summary>
    internal static string Canonical(string local)
    {
        string[] parts = IsOnDrives(local) ? local[(Root.Length + 1)..].Split('/', 3) : Array.Empty<string>();
        return (
            parts.Length > 1 && parts[1].Equals(Shared, AnyCase) ? $"{Root}/{string.Join('/', parts[1..])}" : local
        ).TrimEnd('/');
    }

    /// <summary>
    /// Returns where a path belongs, even if that is unavailable. Throws IOException if the lab has no such drive or
    /// host.
    /// </summary>
    internal static string Place(string path, string node)
    {
        if (!IsRooted(path))
            return IsOnDrives(path) ? RoleFiles.Own(path.Replace('\\', '/')) : path;
        if (path[1] == ':')
            return Under(FileSystems.DriveOf(node, path[..1].ToUpperInvariant()), path[2..]);
        if (path.StartsWith(VolumePrefix + "Volume{", AnyCase))
            return Under(Path.Join(Root, Volumes), path[VolumePrefix.Length..]);
        if (path.StartsWith(VolumePrefix + @"UNC\", AnyCase))
            return Place(@"\\" + path[(VolumePrefix.Length + 4)..], node);
        if (path.StartsWith(VolumePrefix) && IsRooted(path[VolumePrefix.Length..]))
            return Place(path[VolumePrefix.Length..], node);
        var unc = Regex.Match(path, @"^\\\\([^\\/.][^\\/]*)[\\/]([^\\/.][^\\/]*)(.*)");
        if (!unc.Success)
            throw new IOException($"The specified path is invalid: '{path}'.");
        string server = Computer.Resolve(unc.Groups[1].Value),
            share = unc.Groups[2].Value,
            rest = unc.Groups[3].Value;
        if (!Computer.IsKnown(server) && RoleFiles.Find($@"\\{server}\{share}", node) is { } row)
            return Under(
                Path.Join(RoleFiles.Root, Shares, row.GetProperty("Path").GetString()[2..].Replace('\\', '/')),
                rest
            );
        bool isFileServer = !Computer.IsKnown(server) && RoleFiles.IsServer(server, node);
        return share.ToUpperInvariant() switch
        {
            _ when isFileServer => Under(Path.Join(Root, Shares, server, share), rest),
            [>= 'A' and <= 'Z', '$'] => Place($"{share[0]}:{rest}", server),
            "CLUSTERSTORAGE$" => Place($@"C:\{Shared}{rest}", server),
            "ADMIN$" => Place($@"C:\Windows{rest}", server),
            _ => Under(Path.Join(Root, Shares, server, share), rest),
        };
    }

    /// <summary>
    /// Throws IOException if a real path on the lab's drives has a name that only Linux allows, such as one with a time
    /// of day.
    /// </summary>
    public static void RequireValidNames(string local)
    {
        if (!IsOnDrives(local) || Regex.Match(local[Root.Length..], "[:<>|*?\"]") is not { Success: true } found)
            return;
        if (Regex.IsMatch(local[Root.Length..], "^[^:]*:[^:/]+$"))
            Gaps.Report("no-data-streams", FromLocal(local));
        throw new IOException(
            $"The filename, directory name, or volume label syntax is incorrect: '{FromLocal(local)}'. A name cannot contain '{found.Value}'."
        );
    }

    static string Under(string folder, string rest) => folder + Path.GetFullPath("/" + rest.Replace('\\', '/'));

    internal static string InStoredCase(string local)
    {
        if (Path.Exists(local) || local.Length <= Root.Length)
            return local;
        if (local.EndsWith('/'))
            return InStoredCase(local.TrimEnd('/')) + "/";
        string parent = InStoredCase(Path.GetDirectoryName(local)),
            name = Path.GetFileName(local),
            exact = Path.Join(parent, name);
        return Path.Exists(exact) || !Directory.Exists(parent)
            ? exact
            : Directory
                .EnumerateFileSystemEntries(parent)
                .FirstOrDefault(each => Path.GetFileName(each).Equals(name, AnyCase))
            ?? exact;
    }
}
