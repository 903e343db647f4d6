using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Runspaces;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.RegularExpressions;

namespace HvCluster;

/// <summary>
/// Records what a script uses that hvcluster does not emulate, because PowerShell or the script may swallow the error.
///
/// The first PowerShell of a session names a folder in $env:HVC_GAPS. It, its jobs and its remote sessions each write a
/// file there. When the first one exits, it lists the gaps on standard error, and fails if $env:HVC_STRICT is set.
/// A PSRP client sees neither, so its server writes each gap to the warning stream instead.
/// </summary>
public static class Gaps
{
    internal const string Variable = "HVC_GAPS";
    const string Heading = "WARNING: The script used what hvcluster does not emulate, so it may behave differently on Windows Server:";
    const int MaxGaps = 1000;
    const BindingFlags Internal = BindingFlags.NonPublic | BindingFlags.Public | BindingFlags.Instance;

    static readonly HashSet<string> Recorded = new();
    static readonly ConditionalWeakTable<object, HashSet<string>> Warned = new();
    static readonly Lazy<HashSet<string>> WindowsCommands = new(() => new(
        File.ReadLines(Path.Combine(Path.GetDirectoryName(typeof(Gaps).Assembly.Location), "commands.txt")), StringComparer.OrdinalIgnoreCase));

    static readonly Lazy<Regex> WindowsType = new(() => new(@"^Unable to find type \[(Microsoft\.(?:HyperV|FailoverClusters|Vhd)\.[\w.]+)\]", RegexOptions.IgnoreCase));

    internal static string Folder { get; private set; }

    /// <summary>Whether this process serves a PSRP client.</summary>
    internal static bool GoToClient { get; private set; }

    /// <summary>Reports that the script has met a difference of differences.toml. `subject` names the object concerned.</summary>
    public static void Report(string difference, string subject)
    {
        string line = $"{subject}: {Differences.Text(difference)} [{difference}]";
        Save(line, null);
        Warn($"Not emulated by hvcluster: {line}", always: true);
    }

    /// <summary>Records a parameter or property that the tables list as not emulated, such as "Stop-VM -AsJob".</summary>
    internal static void Record(string what, string reason = null)
    {
        Save(what, reason);
        Warn(Sentence(what, reason), always: true);
    }

    /// <summary>Records a gap that is also reported as an error, and returns the text of that error.</summary>
    internal static string RecordError(string what, string reason)
    {
        Save(what, reason);
        Warn(Sentence(what, reason), always: false);
        return Sentence(what, reason);
    }

    /// <summary>Records a refusal by the API, whose text is a whole sentence.</summary>
    internal static void RecordRefusal(string text)
    {
        Save(text, null);
        Warn(text, always: false);
    }

    public static string Sentence(string what, string reason) => $"{what} is not emulated by hvcluster{(reason == null ? "" : ": " + reason)}.";

    internal static void Start()
    {
        AppDomain.CurrentDomain.FirstChanceException += (_, thrown) => Notice(thrown.Exception);
        if (!string.IsNullOrEmpty(Folder = Environment.GetEnvironmentVariable(Variable))) return;
        Folder = Path.Combine(Path.GetTempPath(), "hvcluster-gaps-" + Path.GetRandomFileName());
        GoToClient = IsServer();
        if (!GoToClient) Environment.SetEnvironmentVariable(Variable, Folder);
        AppDomain.CurrentDomain.ProcessExit += (_, _) => { if (Directory.Exists(Folder)) PrintClosingWarning(); };
    }

    /// <summary>Passes the gaps of remote sessions on to a PSRP client.</summary>
    internal static void Relay(Cmdlet cmdlet)
    {
        if (GoToClient && Directory.Exists(Folder))
            foreach (string gap in Take()) cmdlet.WriteWarning($"Not emulated by hvcluster: {gap}");
    }

    /// <summary>Returns the recorded gaps, and deletes their files.</summary>
    static List<string> Take()
    {
        var gaps = new List<string>();
        lock (Recorded)
            foreach (string file in Directory.GetFiles(Folder))
            {
                File.Move(file, file + ".read", overwrite: true); // a process that still runs starts a new file
                gaps.AddRange(File.ReadLines(file + ".read"));
                File.Delete(file + ".read");
            }
        return gaps.Distinct().Order(StringComparer.OrdinalIgnoreCase).ToList();
    }

    /// <summary>Records the commands, drives and types of Windows that PowerShell does not find, even if it then handles the exception.</summary>
    static void Notice(Exception error)
    {
        if (error is CommandNotFoundException { CommandName: string name } && WindowsCommands.Value.TryGetValue(name[(name.LastIndexOf('\\') + 1)..], out name))
            RecordError(name, null);
        else if (error is System.Management.Automation.DriveNotFoundException { ItemName: string drive } && drive.ToUpperInvariant() is "CERT" or "WSMAN")
            RecordError($"The drive {drive.ToUpperInvariant()}:", null);
        else if (error is RuntimeException and not ParseException && WindowsType.Value.Match(error.Message) is { Success: true } type)
            RecordError($"The type {type.Groups[1]}", null);
    }

    static bool IsServer()
    {
        foreach (string argument in Environment.GetCommandLineArgs()[1..])
            if (!argument.StartsWith("-No", StringComparison.OrdinalIgnoreCase)) return argument is "-s" or "-ServerMode";
        return false;
    }

    static void Save(string what, string reason)
    {
        string line = (reason == null ? what : $"{what}: {reason}").ReplaceLineEndings(" ");
        lock (Recorded)
        {
            if (Folder == null || GoToClient) return;
            string file = Path.Combine(Folder, Environment.ProcessId.ToString());
            if (!File.Exists(file)) Recorded.Clear(); // they were relayed
            if (Recorded.Count == MaxGaps || !Recorded.Add(line)) return;
            Directory.CreateDirectory(Folder);
            File.AppendAllText(file, line + "\n");
        }
    }

    /// <summary>
    /// Writes a warning for a PSRP client, or if `always`, for a script that redirects warnings. Other warnings would go
    /// to standard output, where they would corrupt the script's JSON or CSV.
    /// </summary>
    static void Warn(string text, bool always)
    {
        static object Get(object source, string name) => source?.GetType().GetProperty(name, Internal)?.GetValue(source);
        var runspace = Runspace.DefaultRunspace;
        if (Get(Get(Get(runspace, "ExecutionContext"), "CurrentCommandProcessor"), "CommandRuntime") is not ICommandRuntime command) return;
        object reader = GoToClient
            ? runspace.GetType().GetMethod("GetCurrentlyRunningPipeline", Internal).Invoke(runspace, null)
            : always ? Get(command, "WarningOutputPipe") : null;
        if (reader != null && Warned.GetOrCreateValue(reader).Add(text)) command.WriteWarning(text);
    }

    static void PrintClosingWarning()
    {
        var gaps = Take();
        Directory.Delete(Folder, recursive: true);
        if (gaps.Count == 0) return;
        Console.Error.WriteLine(Heading);
        foreach (var group in gaps.GroupBy(gap => Regex.Match(gap, @"^The property (\w+)\.\w+$") is { Success: true } found ? found.Groups[1].Value : gap))
            Console.Error.WriteLine(group.Count() == 1 ? $"  {group.First()}"
                : $"  The properties of {group.Key}: {string.Join(", ", group.Select(gap => gap.Split('.')[1]))}");
        if (string.IsNullOrEmpty(Environment.GetEnvironmentVariable("HVC_STRICT"))) return;
        Console.Error.WriteLine("  This is a failure, because the session is strict.");
        if (Environment.ExitCode == 0) Environment.ExitCode = 1;
    }
}
