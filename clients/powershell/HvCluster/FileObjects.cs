using System;
using System.IO;
using System.Management.Automation;
using System.Management.Automation.Runspaces;
using System.Runtime.CompilerServices;

namespace HvCluster;

/// <summary>
/// Makes FileInfo, DirectoryInfo and PathInfo accept and show Windows paths, through the type data of a runspace.
/// </summary>
public sealed class FileObjects : PSTypeConverter
{
    static readonly ConditionalWeakTable<TypeTable, object> Extended = new();
    static readonly (Type Type, string Name)[] Properties =
    [
        (typeof(FileSystemInfo), "FullName"),
        (typeof(FileSystemInfo), "Exists"),
        (typeof(FileInfo), "DirectoryName"),
        (typeof(PathInfo), "Path"),
        (typeof(PathInfo), "ProviderPath"),
    ];

    /// <summary>
    /// Compress-Archive is a script that joins and compares paths with the separator of Linux, so it needs real paths.
    /// </summary>
    static bool IsInArchiveModule =>
        Gaps.Hidden(Runspace.DefaultRunspace, "ExecutionContext", "EngineSessionState", "Module")
            is PSModuleInfo { Name: "Microsoft.PowerShell.Archive" };

    /// <summary>Extends the types of a runspace, unless that has been done. `engine` is its ExecutionContext.</summary>
    internal static void AddTo(object engine)
    {
        if (Gaps.Hidden(engine, "TypeTable") is not TypeTable types || !Extended.TryAdd(types, types))
            return;
        foreach (var (type, name) in Properties)
            types.AddType(
                new TypeData(type)
                {
                    Members = { [name] = new CodePropertyData(name, typeof(FileObjects).GetMethod($"{name}Of")) },
                }
            );
        foreach (var type in new[] { typeof(FileInfo), typeof(DirectoryInfo) })
            types.AddType(new TypeData(type) { TypeConverter = typeof(FileObjects) });
    }

    /// <summary>$env:TEMP is a real path, so that any program can use it. The items in it keep that form.</summary>
    internal static string Shown(string local) =>
        local.StartsWith(Environment.GetEnvironmentVariable("TEMP") ?? "\0", StringComparison.Ordinal)
            ? local
            : WindowsPath.FromLocal(local);

    public static string FullNameOf(PSObject item) => IsInArchiveModule ? LocalOf(item) : Shown(LocalOf(item));

    public static string ProviderPathOf(PSObject location)
    {
        string path = ((PathInfo)location.BaseObject).ProviderPath;
        return IsInArchiveModule ? WindowsPath.ToLocal(path) : path;
    }

    public static string DirectoryNameOf(PSObject item) =>
        Path.GetDirectoryName(LocalOf(item)) is string folder ? Shown(folder) : null;

    public static bool ExistsOf(PSObject item) =>
        FileSystems.IsAvailable(LocalOf(item)) && ((FileSystemInfo)item.BaseObject).Exists;

    public static string PathOf(PSObject location)
    {
        string path = $"{location.BaseObject}";
        if (WindowsPath.IsRooted(path))
            return path.Replace('/', '\\');
        return Shown(path) is ['\\', ..] unc ? unc : path;
    }

    static string LocalOf(PSObject item)
    {
        string local = ((FileSystemInfo)item.BaseObject).FullName;
        PathArguments.ReportIfUntranslated(local);
        return local;
    }

    /// <summary>
    /// An unavailable path is not translated, because the object's methods would then reach its file.
    /// </summary>
    public override bool CanConvertFrom(object source, Type type) =>
        source is string path && WindowsPath.IsRooted(path) && FileSystems.IsAvailable(path);

    public override object ConvertFrom(object source, Type type, IFormatProvider format, bool ignoreCase) =>
        Activator.CreateInstance(type, WindowsPath.ToLocal((string)source));

    public override bool CanConvertTo(object source, Type type) => false;

    public override object ConvertTo(object source, Type type, IFormatProvider format, bool ignoreCase) =>
        throw new NotSupportedException();
}
