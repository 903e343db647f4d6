using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Reflection;
using System.Text.RegularExpressions;

namespace HvCluster;

/// <summary>
/// Records the commands, modules, types and methods of Windows that PowerShell does not find. It sees each exception
/// when it is thrown, so it does not matter whether the script handles it. A name that Windows lacks too is not a gap.
/// </summary>
static class MissingNames
{
    /// <summary>
    /// The .NET classes that have a stand-in of the same short name. Their methods are those of Windows.
    /// </summary>
    static readonly string[] RealTypes =
    {
        "System.Environment, System.Runtime",
        "System.IO.DriveInfo, System.IO.FileSystem.DriveInfo",
        "System.Net.Dns, System.Net.NameResolution",
        "System.Net.NetworkInformation.IPGlobalProperties, System.Net.NetworkInformation",
        "System.Management.ManagementObject, System.Management",
        "Microsoft.Management.Infrastructure.CimInstance, Microsoft.Management.Infrastructure",
        "Microsoft.Management.Infrastructure.CimSession, Microsoft.Management.Infrastructure",
        "Microsoft.Win32.Registry, Microsoft.Win32.Registry",
        "Microsoft.Win32.RegistryKey, Microsoft.Win32.Registry",
        "System.Security.Principal.WindowsIdentity, System.Security.Principal.Windows",
        "System.Security.Principal.WindowsPrincipal, System.Security.Principal.Windows",
        "System.ServiceProcess.ServiceController, System.ServiceProcess.ServiceController",
        "System.Diagnostics.EventLog, System.Diagnostics.EventLog",
        "System.Diagnostics.EventLogEntry, System.Diagnostics.EventLog",
        "System.Diagnostics.Eventing.Reader.EventLogRecord, System.Diagnostics.EventLog",
        "System.Diagnostics.Eventing.Reader.EventLogConfiguration, System.Diagnostics.EventLog",
    };

    /// <summary>Lines such as "program robocopy", from reference.toml and windows_names.toml.</summary>
    static readonly Lazy<HashSet<string>> Names = new(() =>
        new(
            File.ReadLines(Path.Combine(Path.GetDirectoryName(typeof(Gaps).Assembly.Location), "names.txt")),
            StringComparer.OrdinalIgnoreCase
        )
    );

    [ThreadStatic]
    static bool isNoticing;

    /// <summary>Returns a name as Windows spells it, or null if Windows has nothing of that kind and name.</summary>
    static string Known(string kind, string name) =>
        Names.Value.TryGetValue($"{kind} {name}", out string line) ? line[(kind.Length + 1)..] : null;

    static IEnumerable<string> All(string kind) =>
        Names.Value.Where(line => line.StartsWith(kind + " ")).Select(line => line[(kind.Length + 1)..]);

    static bool Same(string left, string right) => left.Equals(right, StringComparison.OrdinalIgnoreCase);

    internal static void Notice(Exception error)
    {
        if (isNoticing)
            return; // loading a real type may throw too
        isNoticing = true;
        try
        {
            Record(error);
        }
        finally
        {
            isNoticing = false;
        }
    }

    static void Record(Exception error)
    {
        string missing = error switch
        {
            CommandNotFoundException { CommandName: string name } => Command(name),
            System.Management.Automation.DriveNotFoundException drive => Known("drive", drive.ItemName) is string name
                ? $"The drive {name.ToUpperInvariant()}:"
                : null,
            ItemNotFoundException => null, // each search for a command throws several
            ParameterBindingException binding => Parameter(binding),
            FileNotFoundException { FileName: string file } when file.Contains(", Culture=") => IsOfWindows(
                file.Split(',')[0]
            )
                ? $"The assembly {file.Split(',')[0]}"
                : null,
            System.Management.Automation.Remoting.PSRemotingTransportException
            {
                InnerException: DllNotFoundException
            } => "Remoting other than Invoke-Command and New-PSSession with -ComputerName",
            ParseException parse => Syntax(parse),
            RuntimeException or PSInvalidCastException or PSArgumentException or NotSupportedException => Unsupported(
                error
            ) ?? Named(error.Message),
            _ => null,
        };
        if (missing != null)
            Gaps.RecordError(missing, null);
        if (error is ScriptRequiresException requires)
            foreach (Match word in Regex.Matches(string.Join(' ', requires.MissingPSSnapIns), @"[\w.-]+"))
                RecordModule(word.Value);
    }

    static string Command(string given)
    {
        string name = given[(given.LastIndexOfAny(['\\', '/']) + 1)..];
        if (Known("command", name) is string command)
            return command;
        bool isInWindows = name == given || Regex.IsMatch(given, @"[\\/]Windows[\\/]", RegexOptions.IgnoreCase);
        string program = Known(
            "program",
            Regex.Replace(name, @"\.(exe|com|cmd|vbs|msc)$", "", RegexOptions.IgnoreCase)
        );
        return isInWindows && program != null ? $"The program {program}" : null;
    }

    static string Parameter(ParameterBindingException error)
    {
        string command = error.CommandInvocation?.MyCommand?.Name;
        if (error.ErrorId == "NamedParameterNotFound")
            return Known("parameter", $"{command}.{error.ParameterName}")?.Replace(".", " -");
        // Without quotes, a distinguished name is an array, so the cmdlet never runs and cannot report it.
        if (
            command == "New-Cluster"
            && error.ParameterName == "Name"
            && Regex.IsMatch(error.CommandInvocation.Line, @"\sCN=", RegexOptions.IgnoreCase)
        )
            return "An organizational unit of Active Directory in New-Cluster -Name (put the name in quotes to create the cluster without one)";
        return error.ParameterName == "Encoding" && error.Message.Contains("'Byte'", StringComparison.OrdinalIgnoreCase)
            ? $"{command} -Encoding Byte"
            : null;
    }

    static string Syntax(ParseException error) =>
        error.Errors?.Any(problem => problem.ErrorId == "WorkflowNotSupportedInPowerShellCore") == true
            ? "The keyword workflow"
        : error.Message.Contains("DSC schema store") ? "The keyword configuration"
        : Named(error.Message);

    /// <summary>
    /// Returns what works only on Windows. .NET probes for such things itself, so only errors that reach the script
    /// count.
    /// </summary>
    static string Unsupported(Exception error)
    {
        if (error.InnerException is not (PlatformNotSupportedException or DllNotFoundException))
            return null;
        if (error is CmdletInvocationException cmdlet)
            return cmdlet.ErrorRecord.InvocationInfo?.MyCommand?.Name;
        var cast = Regex.Match(error.Message, @"to type ""([\w.]+)""");
        return $"The type {(cast.Success ? cast.Groups[1].Value : error.InnerException.TargetSite?.DeclaringType?.FullName)}";
    }

    /// <summary>
    /// Returns the type, method or parameter of Windows that a message of PowerShell calls missing, or null.
    /// </summary>
    static string Named(string message)
    {
        if (
            Regex.Match(message, @"^(?:Unable to|Cannot) find type \[([\w.]+)", RegexOptions.Multiline) is
            { Success: true } type
        )
            return IsOfWindows(type.Groups[1].Value) && !IsMisspelled(type.Groups[1].Value)
                ? $"The type {type.Groups[1]}"
                : null;
        if (
            Regex.Match(
                message,
                @"^Method invocation failed because \[(.+)\] does not contain a method named '(\w+)'"
            ) is
            { Success: true } method
        )
            return Method(method.Groups[1].Value, method.Groups[2].Value);
        if (
            Regex.Match(message, @"^The parameter '(-\w+)' is not supported for the cmdlet '(.+)' on this edition") is
            { Success: true } parameter
        )
            return $"{parameter.Groups[2]} {parameter.Groups[1]}";
        return Regex.Match(message, @"of type ""([\w.]+)#[^""]*"" to type ""\1(\[\])?""") is { Success: true } cast
            ? $"The type {cast.Groups[1]}"
            : null;
    }

    static bool IsOfWindows(string name) =>
        All("namespace")
            .Any(start => Regex.IsMatch(name, $@"^(System\.)?{Regex.Escape(start)}(\.|$)", RegexOptions.IgnoreCase));

    /// <summary>
    /// Returns whether a name is one slip away from that of an emulated type. No complete list of the real types is
    /// public. The exact name counts too: it is missing only until its module is imported, as on Windows.
    /// </summary>
    static bool IsMisspelled(string name) =>
        All("type")
            .Any(known =>
                WithoutOneLetter(known).Intersect(WithoutOneLetter(name), StringComparer.OrdinalIgnoreCase).Any()
            );

    static IEnumerable<string> WithoutOneLetter(string name) =>
        Enumerable.Range(0, name.Length).Select(index => name.Remove(index, 1)).Append(name);

    /// <summary>
    /// `typeName` is that of a .NET class, which for a CIM instance is followed by "#" and the path of its CIM class.
    /// </summary>
    static string Method(string typeName, string method)
    {
        if (typeName.StartsWith("Deserialized.") || typeName.StartsWith("Selected."))
            return null; // these have no methods on Windows either
        string[] owners = Array.ConvertAll(typeName.Split('#'), part => part.Split('.', '\\', '/')[^1]);
        foreach (string owner in owners[0] == "CimInstance" ? owners[..1] : owners)
        {
            if (Known("method", $"{owner}.{method}") is string listed)
                return $"The method {listed}";
            string real = Array.Find(RealTypes, name => name.Contains($".{owner},"));
            if (
                real != null
                && Type.GetType(real)?.GetMethods().FirstOrDefault(candidate => Same(candidate.Name, method))
                    is { } found
            )
                return $"The method {owner}.{found.Name}";
        }
        return null;
    }

    /// <summary>
    /// Notices what raises no exception: a module that is missing, and a Linux program that has the name of one of
    /// Windows.
    /// </summary>
    internal static void AfterLookup(object sender, CommandLookupEventArgs lookup)
    {
        if (lookup.Command is ApplicationInfo program)
        {
            if (Known("program", lookup.CommandName) != null && Regex.IsMatch(program.Path, "^(/usr)?/s?bin/"))
                Gaps.Report("linux-program", program.Name);
        }
        else if (
            lookup.Command.Name is "Import-Module" or "Get-Module" or "ipmo" or "gmo"
            && ((lookup.Command as AliasInfo)?.ResolvedCommand ?? lookup.Command) is CmdletInfo cmdlet
        )
            ModuleName.AddTo(cmdlet);
    }

    static void RecordModule(string name)
    {
        if (Known("module", name) is not string module)
            return;
        var folders = (Environment.GetEnvironmentVariable("PSModulePath") ?? "").Split(Path.PathSeparator);
        if (!folders.Any(folder => Directory.Exists(Path.Join(folder, module))))
            Gaps.RecordError($"The module {module}", null);
    }

    /// <summary>Sees the -Name of Import-Module and Get-Module, whose classes are sealed.</summary>
    sealed class ModuleName : ValidateEnumeratedArgumentsAttribute
    {
        protected override void ValidateElement(object name) => RecordModule($"{name}");

        internal static void AddTo(CmdletInfo cmdlet)
        {
            var parameters = (System.Collections.IDictionary)
                Gaps.Hidden(cmdlet, "CommandMetadata", "StaticCommandParameterMetadata", "BindableParameters");
            object parameter = Gaps.Hidden(parameters["Name"], "Parameter");
            var field = parameter
                .GetType()
                .GetField("<ValidationAttributes>k__BackingField", BindingFlags.NonPublic | BindingFlags.Instance);
            var checks = (ValidateArgumentsAttribute[])field.GetValue(parameter);
            if (!checks.OfType<ModuleName>().Any())
                field.SetValue(parameter, checks.Append(new ModuleName()).ToArray());
        }
    }
}
