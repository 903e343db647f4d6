using System;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;
using System.Text.Json;
using System.Text.RegularExpressions;
using HvCluster;
using ManagementDateTimeConverter = HvCluster.Windows.ManagementDateTimeConverter;

namespace Microsoft.Management.Infrastructure.CimCmdlets;

/// <summary>Where an instance came from. It is the instance's CimSystemProperties.</summary>
public sealed record CimSystemProperties(string Namespace, string ServerName, string ClassName, string Path)
{
    internal JsonElement Details { get; init; }

    /// <summary>Returns what the API says about the instance besides its properties, or null.</summary>
    public string About(string field) => Details.TryGetProperty(field, out var value) ? value.ToString() : null;
}

/// <summary>The class of an instance.</summary>
public sealed class CimClass(string space, string name)
{
    public string CimClassName => name;

    public override string ToString() => $"{space}:{name}";
}

/// <summary>
/// Builds the objects for CIM instances. A real CimInstance needs a native library that PowerShell on Linux lacks, so
/// these are custom objects with the same properties and type names.
/// </summary>
public static class Instances
{
    public static IEnumerable<PSObject> Query(string host, string space, string query, bool wmi)
    {
        bool whole = !Regex.IsMatch(query, @"^\s*select\s+\w", RegexOptions.IgnoreCase);
        return Lab.Get(Lab.Query("windows/cim", "as_node", host, "namespace", space, "query", query))
            .EnumerateArray()
            .Select(row => Build(row, wmi, whole));
    }

    /// <summary>Returns the instances of a class in any namespace, as the cmdlet for that class shows them.</summary>
    public static List<PSObject> Table(string host, string className) =>
        Lab.Recent(Lab.Query($"windows/cim/{className}", "as_node", host))
            .Rows.ConvertAll(row => Build(row, wmi: false, whole: true));

    public static bool IsInstance(PSObject value) => value.Properties["CimSystemProperties"] != null;

    public static IEnumerable<PSObject> Associated(PSObject source, string result, string association, bool wmi)
    {
        var origin = Origin(source);
        string filters =
            (string.IsNullOrEmpty(result) ? "" : $" ResultClass = {result}")
            + (string.IsNullOrEmpty(association) ? "" : $" AssocClass = {association}");
        return Query(
            origin.ServerName,
            origin.Namespace,
            $"ASSOCIATORS OF {{{origin.Path}}}{(filters == "" ? "" : " WHERE")}{filters}",
            wmi
        );
    }

    public static PSObject Call(PSObject source, string method, object arguments, bool wmi)
    {
        var origin = Origin(source);
        var body = Lab.Body(
            "namespace",
            origin.Namespace,
            "path",
            origin.Path,
            "method",
            method,
            "arguments",
            Plain(arguments)
        );
        return (PSObject)Value("", Lab.Post(Lab.Query("windows/cim", "as_node", origin.ServerName), body), wmi);
    }

    public static CimSystemProperties Origin(PSObject instance) =>
        instance.Properties["CimSystemProperties"]?.Value as CimSystemProperties
        ?? throw new LabException(
            "The input object is not a CIM instance.",
            "InvalidArgument",
            ErrorCategory.InvalidArgument
        );

    /// <summary>Converts an argument to something that can be sent as JSON.</summary>
    static object Plain(object value) =>
        value switch
        {
            null or bool or int or uint or long or ulong => value,
            PSObject { BaseObject: not PSCustomObject } wrapped => Plain(wrapped.BaseObject),
            PSObject instance when IsInstance(instance) => Origin(instance).Path,
            System.Collections.IDictionary named => named
                .Keys.Cast<object>()
                .ToDictionary(key => key.ToString(), key => Plain(named[key])),
            _ => LanguagePrimitives.GetEnumerable(value)?.Cast<object>().Select(Plain).ToList()
                ?? (object)value.ToString(),
        };

    static PSObject Build(JsonElement row, bool wmi, bool whole)
    {
        string Text(string name) => row.GetProperty(name).GetString();
        string name = Text("__CLASS"),
            space = Text("__NAMESPACE").Replace('\\', '/');
        var (instance, about) = (new PSObject(), row.GetProperty("about"));
        foreach (var field in row.EnumerateObject())
            if (field.Name != "about" && (wmi || field.Name[0] != '_'))
                instance.Properties.Add(
                    Gaps.IsMarked(about, field.Name, out _)
                        ? new DifferingProperty(
                            field.Name,
                            Value(field.Name, field.Value, wmi),
                            () => Gaps.ReportMarked(about, field.Name)
                        )
                        : new PSNoteProperty(field.Name, Value(field.Name, field.Value, wmi))
                );
        var shown = instance.Properties.Select(each => each.Name).ToList();
        if (whole)
            foreach (
                string missing in about
                    .GetProperty("lacks")
                    .GetString()
                    .Split(' ', StringSplitOptions.RemoveEmptyEntries)
            )
                instance.Properties.Add(
                    new MissingProperty(
                        name,
                        missing,
                        LabObject.Remedy(about, missing) ?? "add it to the lab file as [[windows.cim]]"
                    )
                );
        instance.Properties.Add(new PSNoteProperty("PSComputerName", Text("__SERVER")));
        instance.Properties.Add(
            new PSNoteProperty(
                "CimSystemProperties",
                new CimSystemProperties(space, Text("__SERVER"), name, Text("__RELPATH")) { Details = about }
            )
        );
        if (wmi)
            AddMissing(
                instance,
                "ManagementObject",
                "ClassPath Options Path Properties Qualifiers Scope SystemProperties"
            );
        else
        {
            var kind = new PSObject(new CimClass(space, name));
            AddMissing(
                kind,
                "CimClass",
                "CimClassMethods CimClassProperties CimClassQualifiers CimSuperClass CimSuperClassName CimSystemProperties"
            );
            instance.Properties.Add(new PSNoteProperty("CimClass", kind));
            AddMissing(instance, "CimInstance", "CimInstanceProperties");
        }
        instance.Members.Add(
            new PSMemberSet("PSStandardMembers", new[] { new PSPropertySet("DefaultDisplayPropertySet", shown) })
        );
        string type = wmi ? "System.Management.ManagementObject" : "Microsoft.Management.Infrastructure.CimInstance";
        instance.TypeNames.Insert(0, $"{type}#{name}");
        instance.TypeNames.Insert(0, wmi ? $"{type}#{Text("__NAMESPACE")}\\{name}" : $"{type}#{space}/{name}");
        if (wmi)
            AddMethods(instance, about.GetProperty("methods").EnumerateArray().Select(each => each.GetString()));
        // Add the type last, because PowerShell's own members of this type would keep ours from being added.
        instance.TypeNames.Insert(2, type);
        return instance;
    }

    /// <summary>
    /// Adds the members of the real .NET class that are not emulated, unless a CIM property has the same name.
    /// </summary>
    static void AddMissing(PSObject target, string owner, string names)
    {
        foreach (string name in names.Split(' '))
            if (target.Properties[name] == null)
                target.Properties.Add(new MissingProperty(owner, name, null));
    }

    static void AddMethods(PSObject instance, IEnumerable<string> methods)
    {
        void Add(string method, string call) =>
            instance.Methods.Add(
                new PSScriptMethod(method, ScriptBlock.Create($"[{typeof(Instances).FullName}]::{call}"))
            );
        Add("GetRelated", "Associated($this, \"$($args[0])\", \"$($args[1])\", $true)");
        Add("GetPropertyValue", "PropertyValue($this, $args[0])");
        Add("ConvertToDateTime", "FromDmtf($args[0])");
        foreach (string method in methods.Where(each => Regex.IsMatch(each, @"^\w+\z")))
            Add(method, $"Call($this, '{method}', $args, $true)");
    }

    public static object PropertyValue(PSObject instance, string name) =>
        (instance.Properties[name] ?? throw new ArgumentException("Not found")).Value;

    public static DateTime FromDmtf(string text) => ManagementDateTimeConverter.ToDateTime(text);

    static object Value(string name, JsonElement value, bool wmi)
    {
        switch (value.ValueKind)
        {
            case JsonValueKind.Number when value.TryGetInt64(out long number):
                return number < 0 ? (int)number
                    : number > uint.MaxValue || Regex.IsMatch(name, "Size|Space|Memory|Capacity|Bytes|^Speed|LinkSpeed")
                        ? (ulong)number
                    : (object)(uint)number;
            case JsonValueKind.Array:
                return value.EnumerateArray().Select(each => Value(name, each, wmi)).ToArray();
            case JsonValueKind.Object when value.TryGetProperty("datetime", out var date):
                var time = date.GetDateTimeOffset();
                if (name == "InstalledOn")
                    return time.Date; // PowerShell converts this day of an update itself
                return wmi ? ManagementDateTimeConverter.ToDmtfDateTime(time.UtcDateTime) : time.LocalDateTime;
            case JsonValueKind.Object:
                var nested = new PSObject();
                foreach (var field in value.EnumerateObject())
                    nested.Properties.Add(new PSNoteProperty(field.Name, Value(field.Name, field.Value, wmi)));
                return nested;
            default:
                return LabObject.Convert(value, typeof(object));
        }
    }
}
