// Stand-ins for .NET types that describe the Linux machine or throw on Linux. NodeSession gives them the original
// names.
using System;
using System.Collections;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Net;
using System.Text.Json;
using Real = System.Environment;

namespace HvCluster.Windows;

public static class Environment
{
    public static string MachineName => Lab.Node;
    public static string UserName => Real.GetEnvironmentVariable("USERNAME");
    public static string UserDomainName => Real.GetEnvironmentVariable("USERDOMAIN");
    public static OperatingSystem OSVersion =>
        new(PlatformID.Win32NT, Version.Parse(Dns.Find(Lab.Node).Value.GetProperty("version").GetString() + ".0"));

    public static string CommandLine => Real.CommandLine;
    public static string CurrentDirectory
    {
        get => Real.CurrentDirectory;
        set => Real.CurrentDirectory = value;
    }
    public static int CurrentManagedThreadId => Real.CurrentManagedThreadId;
    public static int ExitCode
    {
        get => Real.ExitCode;
        set => Real.ExitCode = value;
    }
    public static bool HasShutdownStarted => Real.HasShutdownStarted;
    public static bool Is64BitOperatingSystem => Real.Is64BitOperatingSystem;
    public static bool Is64BitProcess => Real.Is64BitProcess;
    public static bool IsPrivilegedProcess => Real.IsPrivilegedProcess;
    public static string NewLine => Real.NewLine;
    public static int ProcessId => Real.ProcessId;
    public static string ProcessPath => Real.ProcessPath;
    public static int ProcessorCount => Machine.Read("Win32_ComputerSystem", "NumberOfLogicalProcessors").GetInt32();
    public static string StackTrace => Real.StackTrace;
    public static string SystemDirectory => @"C:\Windows\system32";
    public static int SystemPageSize => 4096;
    public static int TickCount => unchecked((int)TickCount64);
    public static long TickCount64 => (long)Machine.Uptime.TotalMilliseconds;
    public static bool UserInteractive => Real.UserInteractive;
    public static Version Version => Real.Version;
    public static long WorkingSet => Real.WorkingSet;

    public static void Exit(int code) => Real.Exit(code);

    public static void FailFast(string message) => Real.FailFast(message);

    public static string ExpandEnvironmentVariables(string text) => Real.ExpandEnvironmentVariables(text);

    public static string[] GetCommandLineArgs() => Real.GetCommandLineArgs();

    public static string[] GetLogicalDrives() => Array.ConvertAll(DriveInfo.GetDrives(), each => each.Name);

    public static string GetEnvironmentVariable(string name, EnvironmentVariableTarget target = default) =>
        Real.GetEnvironmentVariable(name, target);

    public static IDictionary GetEnvironmentVariables(EnvironmentVariableTarget target = default) =>
        Real.GetEnvironmentVariables(target);

    public static void SetEnvironmentVariable(string name, string value, EnvironmentVariableTarget target = default) =>
        Real.SetEnvironmentVariable(name, value, target);

    /// <summary>Returns a folder on the node's C:, as a path that .NET can use too.</summary>
    public static string GetFolderPath(Real.SpecialFolder folder, Real.SpecialFolderOption option = default) =>
        System
            .IO.Directory.CreateDirectory(
                System.IO.Path.Combine(
                    Real.GetEnvironmentVariable("HVC_DRIVE"),
                    folder switch
                    {
                        Real.SpecialFolder.UserProfile => "Users/Administrator",
                        Real.SpecialFolder.Desktop or Real.SpecialFolder.DesktopDirectory =>
                            "Users/Administrator/Desktop",
                        Real.SpecialFolder.MyDocuments => "Users/Administrator/Documents",
                        Real.SpecialFolder.ApplicationData => "Users/Administrator/AppData/Roaming",
                        Real.SpecialFolder.LocalApplicationData => "Users/Administrator/AppData/Local",
                        Real.SpecialFolder.CommonApplicationData => "ProgramData",
                        Real.SpecialFolder.CommonDocuments => "Users/Public/Documents",
                        Real.SpecialFolder.ProgramFiles => "Program Files",
                        Real.SpecialFolder.ProgramFilesX86 => "Program Files (x86)",
                        Real.SpecialFolder.Windows => "Windows",
                        Real.SpecialFolder.System => "Windows/System32",
                        _ => throw LabException.NotEmulated($"The special folder {folder}"),
                    }
                )
            )
            .FullName;
}

/// <summary>Resolves the names and addresses of the lab's nodes, and passes others to the system.</summary>
public static class Dns
{
    internal static JsonElement? Find(string name) =>
        Lab.Recent("computers")
            .Rows.Cast<JsonElement?>()
            .FirstOrDefault(row =>
                row.Value.GetProperty("address").GetString() == name
                || Computer
                    .Resolve(name)
                    .Equals(row.Value.GetProperty("name").GetString(), StringComparison.OrdinalIgnoreCase)
            );

    public static string GetHostName() => Lab.Node;

    public static IPHostEntry GetHostEntry(string name) =>
        Find(name) is not JsonElement row
            ? System.Net.Dns.GetHostEntry(name)
            : new()
            {
                HostName = $"{row.GetProperty("name")}.{row.GetProperty("domain")}",
                Aliases = Array.Empty<string>(),
                AddressList = new[] { IPAddress.Parse(row.GetProperty("address").GetString()) },
            };

    public static IPHostEntry GetHostByName(string name) => GetHostEntry(name);

    public static IPHostEntry GetHostByAddress(string address) => GetHostEntry(address);

    public static IPHostEntry Resolve(string name) => GetHostEntry(name);

    public static IPAddress[] GetHostAddresses(string name) =>
        name is "localhost" or "127.0.0.1" or "::1"
            ? System.Net.Dns.GetHostAddresses(name)
            : GetHostEntry(name).AddressList;
}

/// <summary>Gives the node's names.</summary>
public class IPGlobalProperties
{
    public static IPGlobalProperties GetIPGlobalProperties() => new();

    public string HostName => Lab.Node;
    public string DomainName => Dns.Find(Lab.Node).Value.GetProperty("domain").GetString();

    public object GetActiveTcpConnections() => throw LabException.NotEmulated("A host's list of connections");

    public object GetActiveTcpListeners() => GetActiveTcpConnections();

    public object GetActiveUdpListeners() => GetActiveTcpConnections();
}

/// <summary>Converts the dates of WMI, such as 20240131120000.000000+060, and its intervals.</summary>
public static class ManagementDateTimeConverter
{
    const string Date = "yyyyMMddHHmmss.ffffff",
        Interval = @"ddddddddhhmmss\.ffffff\:\0\0\0";

    public static DateTime ToDateTime(string text) =>
        new DateTimeOffset(
            DateTime.ParseExact(text[..21], Date, CultureInfo.InvariantCulture),
            TimeSpan.FromMinutes(int.Parse(text[21..]))
        ).LocalDateTime;

    public static string ToDmtfDateTime(DateTime time) =>
        time.ToString(Date, CultureInfo.InvariantCulture)
        + new DateTimeOffset(time).Offset.TotalMinutes.ToString("+000;-000");

    public static TimeSpan ToTimeSpan(string text) => TimeSpan.ParseExact(text, Interval, CultureInfo.InvariantCulture);

    public static string ToDmtfTimeInterval(TimeSpan span) => span.ToString(Interval, CultureInfo.InvariantCulture);
}

/// <summary>The one account of a lab, an administrator.</summary>
public class WindowsIdentity
{
    public static WindowsIdentity GetCurrent() => new();

    public string Name => $@"{Environment.UserDomainName}\{Environment.UserName}";
    public bool IsAuthenticated => true;
    public bool IsSystem => false;
    public string[] Groups => new[] { "S-1-1-0", "S-1-5-32-544", "S-1-5-32-545" };
}

public class WindowsPrincipal
{
    static readonly HashSet<string> Roles = new(StringComparer.OrdinalIgnoreCase)
    {
        "Administrator",
        "Administrators",
        @"BUILTIN\Administrators",
        "544",
        "User",
        "Users",
        @"BUILTIN\Users",
        "545",
    };

    public WindowsPrincipal(WindowsIdentity identity) => Identity = identity;

    public WindowsIdentity Identity { get; }

    public bool IsInRole(object role) => Roles.Contains(role.ToString());
}
