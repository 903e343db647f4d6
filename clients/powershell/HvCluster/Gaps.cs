using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Runspaces;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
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
    const string Heading =
        "WARNING: The script used what hvcluster does not emulate, so it may behave differently on Windows Server:";
    const int MaxGaps = 1000,
        MaxSubjects = 4;
    const BindingFlags Internal = BindingFlags.NonPublic | BindingFlags.Public | BindingFlags.Instance;

    static readonly HashSet<string> Recorded = new();
    static readonly ConditionalWeakTable<object, HashSet<string>> Warned = new();

    internal static string Folder { get; private set; }

    /// <summary>Whether this process serves a PSRP client.</summary>
    internal static bool GoToClient { get; private set; }

    /// <summary>
    /// Reports that the script has met a difference of differences.toml. `subject` names the object concerned.
    /// </summary>
    public static void Report(string difference, string subject)
    {
        string line = Line(difference, subject);
        Save(line, null);
        Warn($"Not emulated by hvcluster: {line}", always: true);
    }

    /// <summary>Reports the difference, if any, with which the API has marked a property of `row`.</summary>
    public static void ReportMarked(JsonElement row, string property)
    {
        if (!IsMarked(row, property, out var mark))
            return;
        // The API does not see the ordinary files on a volume, so it marks the free space of every volume.
        if (mark[0].ValueEquals("files-take-no-space") && !LabFiles.HasUncountedFiles(mark[1].GetString()))
            return;
        Report(mark[0].GetString(), mark[1].GetString());
    }

    public static bool IsMarked(JsonElement row, string property, out JsonElement mark) =>
        row.TryGetProperty("differs", out mark) && mark.TryGetProperty(property, out mark);

    /// <summary>
    /// Whether one of our cmdlets is running. What it reads for its own use, the script does not see.
    /// </summary>
    public static bool IsInCmdlet =>
        Hidden(Runspace.DefaultRunspace, "ExecutionContext", "CurrentCommandProcessor", "Command")
            is LabCmdlet
                and not WaitHvcConditionCommand; // that one runs a block of the script

    /// <summary>Whether PowerShell is turning an object into text for display.</summary>
    public static bool IsFormatting =>
        Hidden(Runspace.DefaultRunspace, "ExecutionContext", "CurrentCommandProcessor", "Command")
        is Microsoft.PowerShell.Commands.Internal.Format.FrontEndCommandBase;

    /// <summary>
    /// Records a parameter or property that the tables list as not emulated, such as "Stop-VM -AsJob".
    /// </summary>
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

    static string Line(string difference, string subject) =>
        $"{subject}: {Differences.Text(difference)} [{difference}]";

    public static string Sentence(string what, string reason) =>
        $"{what} is not emulated by hvcluster{(reason == null ? "" : ": " + reason)}.";

    internal static void Start()
    {
        AppDomain.CurrentDomain.FirstChanceException += (_, thrown) => MissingNames.Notice(thrown.Exception);
        if (!string.IsNullOrEmpty(Folder = Environment.GetEnvironmentVariable(Variable)))
            return;
        Folder = Path.Combine(Path.GetTempPath(), "hvcluster-gaps-" + Path.GetRandomFileName());
        GoToClient = IsServer();
        if (!GoToClient)
            Environment.SetEnvironmentVariable(Variable, Folder);
        AppDomain.CurrentDomain.ProcessExit += (_, _) =>
        {
            if (Directory.Exists(Folder))
                PrintClosingWarning();
        };
    }

    /// <summary>Passes the gaps of remote sessions on to a PSRP client.</summary>
    internal static void Relay(Cmdlet cmdlet)
    {
        if (GoToClient && Directory.Exists(Folder))
            foreach (string gap in Take())
                cmdlet.WriteWarning($"Not emulated by hvcluster: {gap}");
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

    /// <summary>
    /// Follows a chain of properties that PowerShell does not make public. Returns null if one is null.
    /// </summary>
    internal static object Hidden(object source, params string[] names)
    {
        foreach (string name in names)
            source = source?.GetType().GetProperty(name, Internal)?.GetValue(source);
        return source;
    }

    static bool IsServer()
    {
        foreach (string argument in Environment.GetCommandLineArgs()[1..])
            if (!argument.StartsWith("-No", StringComparison.OrdinalIgnoreCase))
                return argument is "-s" or "-ServerMode";
        return false;
    }

    static void Save(string what, string reason)
    {
        string line = (reason == null ? what : $"{what}: {reason}").ReplaceLineEndings(" ");
        lock (Recorded)
        {
            if (Folder == null || GoToClient)
                return;
            string file = Path.Combine(Folder, Environment.ProcessId.ToString());
            if (!File.Exists(file))
                Recorded.Clear(); // they were relayed
            if (Recorded.Count == MaxGaps || !Recorded.Add(line))
                return;
            Directory.CreateDirectory(Folder);
            File.AppendAllText(file, line + "\n");
        }
    }

    /// <summary>
    /// Writes a warning for a PSRP client, or if `always`, for a script that redirects warnings. Other warnings would
    /// go to standard output, where they would corrupt the script's JSON or CSV.
    /// </summary>
    static void Warn(string text, bool always)
    {
        var runspace = Runspace.DefaultRunspace;
        if (
            Hidden(runspace, "ExecutionContext", "CurrentCommandProcessor", "CommandRuntime")
            is not ICommandRuntime command
        )
            return;
        object reader =
            GoToClient ? runspace.GetType().GetMethod("GetCurrentlyRunningPipeline", Internal).Invoke(runspace, null)
            : always ? Hidden(command, "WarningOutputPipe")
            : null;
        if (reader != null && Warned.GetOrCreateValue(reader).Add(text))
            command.WriteWarning(text);
    }

    static void PrintClosingWarning()
    {
        var gaps = Take();
        Directory.Delete(Folder, recursive: true);
        if (gaps.Count == 0)
            return;
        Console.Error.WriteLine(Heading);
        var differences = gaps.Select(gap => Regex.Match(gap, @"\[([a-z-]+)\]$"))
            .Where(found => found.Success)
            .Select(found => found.Groups[1].Value);
        foreach (string difference in differences.Distinct().ToList())
        {
            string ending = Line(difference, "");
            var subjects = gaps.FindAll(gap => gap.EndsWith(ending)).ConvertAll(gap => gap[..^ending.Length]);
            if (gaps.RemoveAll(gap => gap.EndsWith(ending)) == 0)
                continue;
            string more = subjects.Count > MaxSubjects ? " and others" : "";
            Console.Error.WriteLine($"  {string.Join(", ", subjects.Take(MaxSubjects))}{more}{ending}");
        }
        foreach (
            var group in gaps.GroupBy(gap =>
                MissingProperty.Described.Match(gap) is { Success: true } found ? found.Groups["owner"].Value : gap
            )
        )
            Console.Error.WriteLine(
                group.Count() == 1
                    ? $"  {group.First()}"
                    : $"  The properties of {group.Key}: {string.Join(", ", group.Select(gap => MissingProperty.Described.Match(gap).Groups["name"].Value))}"
            );
        if (string.IsNullOrEmpty(Environment.GetEnvironmentVariable("HVC_STRICT")))
            return;
        Console.Error.WriteLine("  This is a failure, because the session is strict.");
        if (Environment.ExitCode == 0)
            Environment.ExitCode = 1;
    }
}

/// <summary>A property whose value differs from that on Windows. `report` is called when a script reads it.</summary>
public sealed class DifferingProperty(string name, object initial, Action report) : PSNoteProperty(name, initial)
{
    public override object Value
    {
        get
        {
            if (!Gaps.IsInCmdlet)
                report();
            return base.Value;
        }
    }

    public override PSMemberInfo Copy() => new DifferingProperty(Name, base.Value, report);
}
