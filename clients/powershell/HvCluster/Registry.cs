// The drives HKLM: and HKCU:, and stand-ins for the registry classes of .NET, over a host's table of keys.
using System;
using System.Collections.Generic;
using System.Collections.ObjectModel;
using System.Diagnostics;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Provider;
using System.Text.Json;

namespace HvCluster.Windows;

public static class Registry
{
    public static RegistryKey LocalMachine => RegistryKey.Open(Lab.Node, "HKEY_LOCAL_MACHINE");
    public static RegistryKey CurrentUser => RegistryKey.Open(Lab.Node, "HKEY_CURRENT_USER");

    public static object GetValue(string key, string name, object otherwise) =>
        RegistryKey.Open(Lab.Node, key)?.GetValue(name, otherwise);
}

/// <summary>A key. Unless it is complete, what the table does not list is not emulated, instead of absent.</summary>
public sealed class RegistryKey : IDisposable
{
    const string Remedy = "add it to the lab file as [[windows.registry]]";
    readonly string host;

    RegistryKey(string host, string name) => (this.host, Name) = (host, name);

    public string Name { get; }
    public int SubKeyCount => GetSubKeyNames().Length;
    public int ValueCount => GetValueNames().Length;

    static Lab.Listing Keys(string host) => Lab.Recent(Lab.Query("windows/registry", "as_node", host));

    static bool Is(JsonElement row, string flag) => row.GetProperty(flag).GetBoolean();

    static bool Same(string one, string other) => one.Equals(other, StringComparison.OrdinalIgnoreCase);

    JsonElement Row =>
        Keys(host).TryFind(Name, out var row) && !Is(row, "absent")
            ? row
            : throw new LabException($"The key {Name} no longer exists.");

    /// <summary>Returns the key at `path`, or null if the host is known not to have it.</summary>
    internal static RegistryKey Open(string host, string path, Func<bool> mayBeUnknown = null)
    {
        var keys = Keys(host);
        for (string at = path; at != ""; at = at[..Math.Max(0, at.LastIndexOf('\\'))])
            if (keys.TryFind(at, out var row))
                if (at == path && !Is(row, "absent"))
                    return new RegistryKey(host, row.GetProperty("Name").GetString());
                else if (Is(row, "complete"))
                    return null;
                else
                    break;
        return mayBeUnknown?.Invoke() == true
            ? null
            : throw LabException.NotEmulated($"The registry key {path}", Remedy);
    }

    /// <summary>Stores a change, given as the keys and values of a [[windows.registry]] table.</summary>
    internal static void Change(string host, string path, params object[] change)
    {
        var body = Lab.Body(change);
        body["key"] = path;
        Lab.Post(Lab.Query("windows/entries/registry", "as_node", host), body);
        if (
            System.Text.RegularExpressions.Regex.IsMatch(
                path,
                @"(?i)^\w+\\(SYSTEM|Cluster|SOFTWARE\\(Microsoft|Policies))(\\|$)"
            )
        )
            Gaps.Report("registry-stored", path);
    }

    public static RegistryKey OpenBaseKey(object hive, object view) => OpenRemoteBaseKey(hive, null);

    public static RegistryKey OpenRemoteBaseKey(object hive, string machine, object view = null) =>
        Open(
            Computer.Resolve(machine),
            Same($"{hive}", "LocalMachine") ? "HKEY_LOCAL_MACHINE"
                : Same($"{hive}", "CurrentUser") ? "HKEY_CURRENT_USER"
                : $"{hive}"
        );

    public RegistryKey OpenSubKey(string name, object writable = null) =>
        Open(host, RegistryProvider.Plain($@"{Name}\{name}"));

    public string[] GetSubKeyNames()
    {
        if (!Is(Row, "complete"))
            Gaps.Report("short-list", $"The subkeys of {Name}");
        return Keys(host)
            .Rows.Where(row => !Is(row, "absent"))
            .Select(row => row.GetProperty("Name").GetString())
            .Where(path => path.StartsWith(Name + @"\") && path.LastIndexOf('\\') == Name.Length)
            .Select(path => path[(Name.Length + 1)..])
            .ToArray();
    }

    internal IEnumerable<string> OwnValues => Row.GetProperty("values").EnumerateObject().Select(each => each.Name);
    internal IEnumerable<string> MissingValues =>
        List("not_emulated").Except(OwnValues.Concat(List("absent_values")), StringComparer.OrdinalIgnoreCase);
    bool KnowsAllValues => Is(Row, "complete") || Row.GetProperty("not_emulated").ValueKind != JsonValueKind.Null;

    string[] List(string field) =>
        (string[])LabObject.Convert(Row.GetProperty(field), typeof(string[])) ?? Array.Empty<string>();

    internal MissingProperty Missing(string name) =>
        new("RegistryKey", name, $"add it to {Name} in the lab file as [[windows.registry]]");

    public string[] GetValueNames()
    {
        if (!KnowsAllValues)
            Gaps.Report("short-list", $"The values of {Name}");
        return OwnValues.Concat(MissingValues).ToArray();
    }

    public object GetValue(string name, object otherwise = null)
    {
        foreach (var each in Row.GetProperty("values").EnumerateObject().Where(each => Same(each.Name, name)))
            return LabObject.Convert(
                each.Value,
                each.Value.ValueKind switch
                {
                    JsonValueKind.Number => each.Value.TryGetInt32(out _) ? typeof(int) : typeof(long),
                    JsonValueKind.Array => each
                        .Value.EnumerateArray()
                        .Any(item => item.ValueKind == JsonValueKind.Number)
                        ? typeof(byte[])
                        : typeof(string[]),
                    _ => typeof(string),
                }
            );
        bool absent =
            List("absent_values").Any(each => Same(each, name))
            || (KnowsAllValues && !MissingValues.Any(each => Same(each, name)));
        return absent ? otherwise : throw LabException.NotEmulated($"The registry value {name} of {Name}", Remedy);
    }

    /// <summary>Stores a value. Without a kind, a value that exists keeps its own.</summary>
    public void SetValue(string name, object value, object kind = null)
    {
        value = (value as PSObject)?.BaseObject ?? value;
        object model = OwnValues.Any(each => Same(each, name)) ? GetValue(name) : value;
        var type = $"{kind}".ToLowerInvariant() switch
        {
            "string" or "expandstring" => typeof(string),
            "dword" or "qword" => typeof(long),
            "multistring" => typeof(string[]),
            "binary" => typeof(int[]),
            "" or "unknown" => model switch
            {
                int or long => typeof(long),
                byte[] => typeof(int[]),
                string[] => typeof(string[]),
                _ => typeof(string),
            },
            _ => throw new LabException(
                $"'{kind}' is not a kind of registry value.",
                "InvalidArgument",
                ErrorCategory.InvalidArgument
            ),
        };
        Change(host, Name, "values", Lab.Body(name, LanguagePrimitives.ConvertTo(value ?? "", type)));
    }

    public void DeleteValue(string name) => Change(host, Name, "absent_values", new[] { name });

    public void Close() { }

    public void Dispose() { }

    public override string ToString() => Name;
}

[CmdletProvider("Registry", ProviderCapabilities.ShouldProcess)]
sealed class RegistryProvider : NavigationCmdletProvider, IDynamicPropertyCmdletProvider
{
    public sealed class KindParameter
    {
        [Parameter(ValueFromPipelineByPropertyName = true)]
        public string Type { get; set; }
    }

    /// <summary>Returns a path with single backslashes, and with the long name of its hive.</summary>
    internal static string Plain(string path) =>
        string.Join(
            '\\',
            path.Split(new[] { '\\', '/' }, StringSplitOptions.RemoveEmptyEntries)
                .Select(
                    (part, at) =>
                        at > 0
                            ? part
                            : part.ToUpperInvariant()
                                .Replace("HKLM", "HKEY_LOCAL_MACHINE")
                                .Replace("HKCU", "HKEY_CURRENT_USER")
                )
        );

    static RegistryKey Key(string path) => RegistryKey.Open(Lab.Node, Plain(path));

    void Try(string path, Action work)
    {
        try
        {
            work();
        }
        catch (LabException error)
        {
            WriteError(new ErrorRecord(error, error.Id ?? error.Category.ToString(), error.Category, path));
        }
    }

    protected override Collection<PSDriveInfo> InitializeDefaultDrives() =>
        new()
        {
            new PSDriveInfo("HKLM", ProviderInfo, "HKEY_LOCAL_MACHINE", "", null),
            new PSDriveInfo("HKCU", ProviderInfo, "HKEY_CURRENT_USER", "", null),
        };

    protected override bool IsValidPath(string path) => true;

    protected override bool IsItemContainer(string path) => ItemExists(path);

    protected override bool HasChildItems(string path) => Key(path).SubKeyCount > 0;

    /// <summary>
    /// PowerShell also probes paths while it normalizes them or binds parameters. That must not be an error.
    /// </summary>
    static bool IsProbe() =>
        new StackTrace()
            .GetFrames()
            .Any(frame =>
                frame.GetMethod()?.Name is "MakePath" or "NormalizePath" or "GetProviderPath" or "GetDynamicParameters"
            );

    protected override bool ItemExists(string path)
    {
        bool exists = false;
        if (!path.Contains('*'))
            Try(path, () => exists = RegistryKey.Open(Lab.Node, Plain(path), IsProbe) != null);
        return exists;
    }

    protected override void GetItem(string path)
    {
        var key = Key(path);
        var item = PSObject.AsPSObject(key);
        item.Properties.Add(new PSNoteProperty("Property", key.OwnValues.ToArray()));
        WriteItemObject(item, key.Name, true);
    }

    protected override void GetChildItems(string path, bool recurse, uint depth)
    {
        foreach (string child in Key(path).GetSubKeyNames().Select(name => $@"{path}\{name}"))
        {
            GetItem(child);
            if (recurse && depth > 0)
                GetChildItems(child, true, depth - 1);
        }
    }

    protected override void GetChildNames(string path, ReturnContainers containers)
    {
        foreach (string name in Key(path).GetSubKeyNames())
            WriteItemObject(name, $@"{Plain(path)}\{name}", true);
    }

    /// <summary>As in Windows, -Force creates the parents, and replaces a key that exists with an empty one.</summary>
    protected override void NewItem(string path, string type, object value) =>
        Try(
            path,
            () =>
            {
                path = Plain(path);
                if (!ShouldProcess(path))
                    return;
                if (!Force && Key(path[..Math.Max(0, path.LastIndexOf('\\'))]) == null)
                    throw new LabException(
                        "The registry key at the specified path does not exist.",
                        "ArgumentException",
                        ErrorCategory.InvalidArgument
                    );
                if (!Force && Key(path) != null)
                    throw new LabException(
                        "A key in this path already exists.",
                        "System.IO.IOException",
                        ErrorCategory.ResourceExists
                    );
                RegistryKey.Change(Lab.Node, path, "absent", true);
                RegistryKey.Change(Lab.Node, path);
                if (value != null)
                    Key(path).SetValue("(default)", value, type);
                GetItem(path);
            }
        );

    protected override void RemoveItem(string path, bool recurse) =>
        Try(
            path,
            () =>
            {
                if (ShouldProcess(path))
                    RegistryKey.Change(Lab.Node, Plain(path), "absent", true);
            }
        );

    public void GetProperty(string path, Collection<string> wanted)
    {
        var (key, found) = (Key(path), new PSObject());
        foreach (string pattern in wanted?.Count > 0 ? wanted : new() { "*" })
            if (WildcardPattern.ContainsWildcardCharacters(pattern))
                foreach (
                    string name in key.GetValueNames()
                        .Where(WildcardPattern.Get(pattern, WildcardOptions.IgnoreCase).IsMatch)
                )
                    found.Properties.Add(
                        key.MissingValues.Contains(name)
                            ? key.Missing(name)
                            : new PSNoteProperty(name, key.GetValue(name))
                    );
            else
                Try(path, () => found.Properties.Add(new PSNoteProperty(pattern, Value(key, pattern))));
        if (found.Properties.Any())
            WritePropertyObject(found, key.Name);
    }

    static object Value(RegistryKey key, string name) =>
        key.GetValue(name)
        ?? throw new LabException(
            $"Property {name} does not exist at path {key.Name}.",
            "System.Management.Automation.PSArgumentException",
            ErrorCategory.InvalidArgument
        );

    public void SetProperty(string path, PSObject values) =>
        Try(
            path,
            () =>
            {
                foreach (
                    var each in values.Properties.Where(each => ShouldProcess($"Item: {path} Property: {each.Name}"))
                )
                {
                    Key(path).SetValue(each.Name, each.Value, (DynamicParameters as KindParameter)?.Type);
                    GetProperty(path, new() { each.Name });
                }
            }
        );

    public void NewProperty(string path, string name, string kind, object value) =>
        Try(
            path,
            () =>
            {
                if (!ShouldProcess($"Item: {path} Property: {name}"))
                    return;
                if (!Force && Key(path).GetValue(name) != null)
                    throw new LabException(
                        "The property already exists.",
                        "System.IO.IOException",
                        ErrorCategory.ResourceExists
                    );
                Key(path).SetValue(name, value, kind);
                GetProperty(path, new() { name });
            }
        );

    public void RemoveProperty(string path, string name) =>
        Try(
            path,
            () =>
            {
                Value(Key(path), name);
                if (ShouldProcess($"Item: {path} Property: {name}"))
                    Key(path).DeleteValue(name);
            }
        );

    static void Refuse(string verb) => throw LabException.NotEmulated($"{verb}-ItemProperty in the registry");

    public void ClearProperty(string path, Collection<string> names) => Refuse("Clear");

    public void RenameProperty(string path, string from, string to) => Refuse("Rename");

    public void CopyProperty(string path, string from, string toPath, string to) => Refuse("Copy");

    public void MoveProperty(string path, string from, string toPath, string to) => Refuse("Move");

    public object SetPropertyDynamicParameters(string path, PSObject values) => new KindParameter();

    public object GetPropertyDynamicParameters(string path, Collection<string> wanted) => null;

    public object NewPropertyDynamicParameters(string path, string name, string kind, object value) => null;

    public object RemovePropertyDynamicParameters(string path, string name) => null;

    public object ClearPropertyDynamicParameters(string path, Collection<string> names) => null;

    public object RenamePropertyDynamicParameters(string path, string from, string to) => null;

    public object CopyPropertyDynamicParameters(string path, string from, string toPath, string to) => null;

    public object MovePropertyDynamicParameters(string path, string from, string toPath, string to) => null;
}
