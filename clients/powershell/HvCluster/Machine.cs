// Replacements for the built-in cmdlets and .NET types that would describe the real machine.
using System;
using System.Diagnostics;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Text.Json;

namespace HvCluster
{
    /// <summary>Reads this node's CIM classes.</summary>
    static class Machine
    {
        public static JsonElement[] Instances(string className) =>
            Lab.Recent(Lab.Query($"windows/cim/{className}", "as_node", Lab.Node)).Rows.ToArray();

        public static JsonElement Read(string className, string property) =>
            Instances(className)[0] is var row && row.TryGetProperty(property, out var value)
                ? value
                : throw new MethodException(
                    LabException
                        .NotEmulated(
                            MissingProperty.Describe(className, property),
                            LabObject.Remedy(row.GetProperty("about"), property)
                        )
                        .Message
                );

        public static DateTime BootTime =>
            Read("Win32_OperatingSystem", "LastBootUpTime").GetProperty("datetime").GetDateTimeOffset().LocalDateTime;
        public static TimeSpan Uptime => DateTime.UtcNow - BootTime.ToUniversalTime();
    }

    partial class GetUptimeCommand
    {
        protected override void Run() => WriteObject(Since ? Machine.BootTime : Machine.Uptime);
    }

    partial class GetPSDriveCommand
    {
        protected override void Run()
        {
            var drives = (Scope == null ? SessionState.Drive.GetAll() : SessionState.Drive.GetAllAtScope(Scope))
                .Where(each => Like(each.Provider.Name, PSProvider))
                .OrderBy(each => each.Name, StringComparer.OrdinalIgnoreCase)
                .ToList();
            foreach (string name in LiteralName ?? Name ?? new[] { "*" })
            {
                bool exact = LiteralName != null || !WildcardPattern.ContainsWildcardCharacters(name);
                var found = drives.FindAll(each =>
                    exact
                        ? name.Equals(each.Name, StringComparison.OrdinalIgnoreCase)
                        : each.Name is not ("/" or "Temp") && Like(each.Name, name)
                );
                if (exact && found.Count == 0)
                    WriteError(
                        new ErrorRecord(
                            new System.Management.Automation.DriveNotFoundException(
                                $"Cannot find drive. A drive with the name '{name}' does not exist."
                            ),
                            "GetLocationNoMatchingDrive",
                            ErrorCategory.ObjectNotFound,
                            name
                        )
                    );
                found.ForEach(Write);
            }
        }

        void Write(PSDriveInfo drive)
        {
            var result = PSObject.AsPSObject(drive);
            if (FileSystems.OwnLetters.Contains(drive.Name) && new Windows.DriveInfo(drive.Name) is var size)
            {
                result.Properties.Add(
                    new PSNoteProperty("Used", size.TotalSize - size.TotalFreeSpace),
                    preValidated: true
                );
                result.Properties.Add(new PSNoteProperty("Free", size.TotalFreeSpace), preValidated: true);
                result.Properties.Add(new PSNoteProperty("Root", size.Name), preValidated: true);
            }
            WriteObject(result);
        }
    }

    partial class GetProcessCommand
    {
        const string Reason = "a host has only the processes that its sessions started";

        /// <summary>A process is on this node if it has inherited the node's drive.</summary>
        static bool IsOnNode(Process process)
        {
            try
            {
                return process.Id == Environment.ProcessId
                    || File.ReadAllText($"/proc/{process.Id}/environ")
                        .Split('\0')
                        .Contains($"HVC_DRIVE={Environment.GetEnvironmentVariable("HVC_DRIVE")}");
            }
            catch (Exception error) when (error is IOException or UnauthorizedAccessException)
            {
                return false;
            }
        }

        protected override void Run()
        {
            var processes = Process
                .GetProcesses()
                .Where(each => Like(each.Id, Id) && Like(each.ProcessName, Name) && IsOnNode(each))
                .ToList();
            foreach (int id in (Id ?? Array.Empty<int>()).Except(processes.Select(each => each.Id)))
                WriteError(
                    Translate(
                        new LabException(
                            $"Cannot find a process with the process identifier {id}.",
                            "NoProcessFoundForGivenId",
                            ErrorCategory.ObjectNotFound
                        ),
                        id
                    )
                );
            foreach (
                string name in (Name ?? Array.Empty<string>()).Where(name =>
                    !processes.Any(each => Like(each.ProcessName, name))
                )
            )
                WriteError(Translate(LabException.NotEmulated($"The process {name}", Reason), name));
            if (Id == null && Name == null)
                Gaps.Report("short-list", "Processes");
            WriteObject(processes.OrderBy(each => each.ProcessName), true);
        }
    }
}

namespace HvCluster.Windows
{
    /// <summary>A drive of the node. PowerShell's own Used and Free of a drive use this type too.</summary>
    public sealed class DriveInfo(string path)
    {
        public static DriveInfo[] GetDrives() =>
            Machine
                .Instances("Win32_LogicalDisk")
                .Select(row => new DriveInfo($"{row.GetProperty("DeviceID")}"))
                .ToArray();

        public string Name { get; } = $@"{char.ToUpperInvariant(WindowsPath.FromLocal(path)[0])}:\";
        public bool IsReady => Machine.Instances("Win32_LogicalDisk").Any(IsThis);
        public DriveType DriveType => IsReady ? DriveType.Fixed : DriveType.NoRootDirectory;
        public string DriveFormat => Read("FileSystem").GetString();
        public string VolumeLabel => Read("VolumeName").GetString();
        public long TotalSize => Read("Size").GetInt64();
        public long TotalFreeSpace => Read("FreeSpace").GetInt64();
        public long AvailableFreeSpace => TotalFreeSpace;

        public override string ToString() => Name;

        bool IsThis(JsonElement row) => $@"{row.GetProperty("DeviceID")}\" == Name;

        JsonElement Read(string property) => Machine.Instances("Win32_LogicalDisk").First(IsThis).GetProperty(property);
    }

    /// <summary>The static methods with which scripts prepare to use Write-EventLog.</summary>
    public static class EventLog
    {
        static JsonElement[] Logs(string machine) =>
            Lab.List(Lab.Query("windows/event-logs", "as_node", Computer.Resolve(machine))).Rows.ToArray();

        static bool Is(JsonElement text, string name) =>
            name.Equals(text.GetString(), StringComparison.OrdinalIgnoreCase);

        public static bool Exists(string log, string machine = null) =>
            Logs(machine).Any(row => Is(row.GetProperty("LogName"), log));

        public static bool SourceExists(string source, string machine = null) =>
            LogNameFromSourceName(source, machine) != "";

        public static string LogNameFromSourceName(string source, string machine) =>
            Logs(machine)
                .Where(row => row.GetProperty("ProviderNames").EnumerateArray().Any(each => Is(each, source)))
                .Select(row => row.GetProperty("LogName").GetString())
                .FirstOrDefault("");

        public static void CreateEventSource(string source, string log, string machine = null)
        {
            if (SourceExists(source, machine))
                throw new LabException(
                    $"The \"{source}\" source is already registered on the \"{Computer.Resolve(machine)}\" computer.",
                    "SourceExists",
                    ErrorCategory.InvalidOperation
                );
            Lab.Post(
                Lab.Query("windows/entries/log", "as_node", Computer.Resolve(machine)),
                Lab.Body("name", log, "sources", new[] { source })
            );
        }
    }
}
