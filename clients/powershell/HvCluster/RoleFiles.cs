using System;
using System.Collections;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Provider;
using System.Management.Automation.Runspaces;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;

namespace HvCluster;

/// <summary>
/// The drives and shares of File Server roles, whose files are on the role's LUN.
///
/// Each process works on its own copy of such a drive or share, which is brought up to date before a command uses it.
/// The FileSystem provider and [IO.File] store a change before they return. Any other change is stored before the next
/// command starts or the script ends. `RoleCopy` has the rules that keep one session from overwriting the changes of
/// another.
/// </summary>
public static class RoleFiles
{
    internal const string Folder = ".roles";
    const StringComparison AnyCase = StringComparison.OrdinalIgnoreCase;

    static readonly string ProcessFolder = Guid.NewGuid().ToString("N");
    static readonly Dictionary<string, RoleCopy> Copies = new();
    static readonly ConditionalWeakTable<Pipeline, object> Watched = new();

    [ThreadStatic]
    static bool isAddingDrive;

    /// <summary>The real paths of the move that this thread is making.</summary>
    [field: ThreadStatic]
    internal static (string Source, string Target)? CurrentMove { get; private set; }

    /// <summary>The folder with this process's copies. It has the layout of `WindowsPath.Root`.</summary>
    internal static string Root => Path.Join(WindowsPath.Root, Folder, ProcessFolder);

    /// <summary>The drive letters of the file servers, as of the last list of computers.</summary>
    internal static IEnumerable<string> Letters =>
        FileSystems.Known(Lab.Node)?.GetProperty("role_drives").EnumerateArray().Select(letter => letter.GetString())
        ?? [];

    internal static bool Contains(string local) =>
        local?.StartsWith($"{WindowsPath.Root}/{Folder}/", StringComparison.Ordinal) == true;

    /// <summary>Returns the place in this process's copies of a real path that may come from another process.</summary>
    internal static string Own(string local) =>
        Contains(local) && local[(WindowsPath.Root.Length + 1)..].Split('/', 3) is [_, _, var rest]
            ? Path.Join(Root, rest)
            : local;

    static string Text(JsonElement row, string field) => row.GetProperty(field).GetString();

    /// <summary>
    /// Returns the row of `file-systems` for F: or \\SERVER\SHARE, or null if that is not a file server's.
    /// </summary>
    internal static JsonElement? Find(string root, string node)
    {
        string route = Lab.Query("windows/file-systems", "as_node", node);
        JsonElement? In(Lab.Listing listing) =>
            listing
                .Rows.Where(row => Text(row, "role") != null && root.Equals(Text(row, "Path"), AnyCase))
                .Cast<JsonElement?>()
                .FirstOrDefault();
        try
        {
            var recent = Lab.Recent(route);
            // Another session may have added it.
            return In(recent) ?? (recent.Rows.Exists(row => Text(row, "role") != null) ? In(Lab.List(route)) : null);
        }
        catch (LabException)
        {
            // the caller then finds that the node is down
            return null;
        }
    }

    /// <summary>Returns whether the last call of `Find` for `node` has seen a file server with this name.</summary>
    internal static bool IsServer(string name, string node) =>
        Lab.Last(Lab.Query("windows/file-systems", "as_node", node))
            ?.Rows.Exists(row => Text(row, "role") != null && Text(row, "Path").StartsWith($@"\\{name}\", AnyCase))
        == true;

    /// <summary>
    /// Throws IOException unless `node` can use a real path of a copy, and brings that copy up to date.
    /// </summary>
    internal static void Require(string local, string node)
    {
        if (isAddingDrive)
            return;
        var (host, path) = WindowsPath.Locate(local);
        string root = string.Join('\\', path.Split('\\').Take(host == null ? 4 : 1));
        var row =
            Find(root, host ?? node)
            ?? throw new DirectoryNotFoundException(
                $"'{root}' does not belong to a file server role. Get-SmbShare lists the shares."
            );
        if (Text(row, "problem") != "")
            throw new DirectoryNotFoundException($"Cannot find the drive '{root}'. hvcluster: {Text(row, "problem")}");
        Gaps.ReportMarked(row, "Path");
        string folder = WindowsPath.Place(root, host ?? node).TrimEnd('/');
        lock (Copies)
        {
            if (Copies.Count == 0)
                AppDomain.CurrentDomain.ProcessExit += (_, _) => Close();
            StoreAtEndOfScript();
            StoreDelayed();
            if (!Copies.TryGetValue(folder, out var copy))
                Copies[folder] = copy = new RoleCopy(folder);
            copy.Update(Text(row, "role"), Text(row, "folder"));
        }
    }

    /// <summary>
    /// Makes the running script store its changes before its caller, which may be remote, learns that it has ended.
    /// </summary>
    static void StoreAtEndOfScript()
    {
        const BindingFlags Internal = BindingFlags.NonPublic | BindingFlags.Instance;
        var runspace = Runspace.DefaultRunspace;
        if (
            runspace?.GetType().GetMethod("GetCurrentlyRunningPipeline", Internal).Invoke(runspace, null)
            is not Pipeline pipeline
        )
            return;
        if (!Watched.TryAdd(pipeline, pipeline))
            return;
        EventHandler<PipelineStateEventArgs> store = (_, _) => StoreDelayed(evenIfOpen: !pipeline.IsNested);
        // The handler that tells the caller is already there, and must run after this one.
        var handlers = pipeline.GetType().BaseType.GetField(nameof(pipeline.StateChanged), Internal);
        handlers.SetValue(pipeline, Delegate.Combine(store, (Delegate)handlers.GetValue(pipeline)));
    }

    /// <summary>Notes whether the next change to the file at a real path is an append, and returns that path.</summary>
    internal static string WillWrite(string local, Func<bool> isAppend)
    {
        if (Contains(local))
            lock (Copies)
                RoleCopy.IsAppend[local] = isAppend;
        return local;
    }

    /// <summary>
    /// Returns the real path of a file that a script opens as a stream, and reports that other sessions do not see its
    /// lock.
    /// </summary>
    public static string ForStream(string local)
    {
        if (Contains(local))
            Gaps.Report("file-lock-is-local", WindowsPath.FromLocal(local));
        return local;
    }

    /// <summary>
    /// Runs `move` and stores its result. The files that cannot be stored return to `source`. Throws IOException.
    /// </summary>
    internal static void Move(string source, string target, Action move)
    {
        var outer = CurrentMove;
        if (Contains(source) || Contains(target))
            CurrentMove = (source.TrimEnd('/'), target.TrimEnd('/'));
        try
        {
            move();
            Store(target, source);
        }
        finally
        {
            CurrentMove = outer;
        }
    }

    /// <summary>Stores the changes to the copies, if one of these real paths is in one. Throws IOException.</summary>
    public static void Store(params string[] changed)
    {
        if (!changed.Any(Contains))
            return;
        lock (Copies)
            foreach (var copy in Copies.Values.OrderBy(copy => !changed[0].StartsWith(copy.Local + "/")))
                copy.Store(evenIfOpen: changed.Contains);
    }

    /// <summary>Runs `change`, and stores what it did to the file at a Windows path or a real path.</summary>
    public static void Change(string path, Action change)
    {
        change();
        if (WindowsPath.Root != null)
            Store(WindowsPath.Place(path, Lab.Node));
    }

    /// <summary>Stores the changes whose commands have ended, so a failure can only be reported.</summary>
    static void StoreDelayed(bool evenIfOpen = false)
    {
        if (CurrentMove != null)
            return; // the source must stay until the target is stored
        lock (Copies)
            foreach (var copy in Copies.Values)
                try
                {
                    copy.Store(_ => evenIfOpen);
                }
                catch (IOException error)
                {
                    Console.Error.WriteLine($"Delayed write failed. {error.Message}");
                    Gaps.Report("delayed-write", WindowsPath.FromLocal(copy.Local));
                }
    }

    /// <summary>Stores the changes of earlier commands, and gives a runspace the drives of new file servers.</summary>
    internal static void BeforeCommand(SessionState session)
    {
        if (Copies.Count > 0)
            StoreAtEndOfScript();
        StoreDelayed();
        if (WindowsPath.Root == null || isAddingDrive)
            return;
        foreach (
            string letter in Letters.Where(letter =>
                !session.Drive.GetAllForProvider("FileSystem").Any(drive => drive.Name.Equals(letter, AnyCase))
            )
        )
        {
            isAddingDrive = true;
            try
            {
                session.Drive.New(
                    new PSDriveInfo(
                        letter,
                        session.Provider.GetOne("FileSystem"),
                        FileSystems.DriveOf(Lab.Node, letter),
                        "",
                        null
                    ),
                    "global"
                );
            }
            finally
            {
                isAddingDrive = false;
            }
        }
    }

    static void Close()
    {
        StoreDelayed(evenIfOpen: true);
        try
        {
            Directory.Delete(Root, recursive: true);
        }
        catch (IOException) { } // the lab was removed first
    }
}

/// <summary>A content writer that stores its file when it is closed.</summary>
sealed class RoleFileWriter(IContentWriter writer, string local, CmdletProvider provider) : IContentWriter
{
    public IList Write(IList content) => writer.Write(content);

    public void Seek(long offset, SeekOrigin origin) => writer.Seek(offset, origin);

    public void Dispose() => writer.Dispose();

    public void Close()
    {
        writer.Close();
        // Set-Content swallows the exceptions of this method.
        try
        {
            RoleFiles.Store(local);
        }
        catch (IOException error)
        {
            provider.WriteError(
                new ErrorRecord(
                    error,
                    "GetContentWriterIOError",
                    ErrorCategory.WriteError,
                    WindowsPath.FromLocal(local)
                )
            );
        }
    }
}
