using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.ComponentModel;
using System.Diagnostics;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Runspaces;
using System.Reflection;
using System.Text.RegularExpressions;

namespace HvCluster;

/// <summary>
/// A property that Windows has and hvcluster does not emulate, on a custom or deserialized object.
///
/// It is hidden. Reading it is a non-terminating error, because monitoring tools copy every property of a CIM instance
/// and then use a few. Each error is printed once.
///
/// Remoting reads every property of an object, whether or not the script will. So a missing property is sent as a
/// placeholder text, which PlaceholderConverter turns into a missing property again.
/// </summary>
public sealed class MissingProperty : PSPropertyInfo
{
    /// <summary>Set in a session whose caller has a PlaceholderConverter.</summary>
    internal const string CallerVariable = "HVC_SEND_PLACEHOLDERS";
    static readonly bool CallerConverts = Environment.GetEnvironmentVariable(CallerVariable) != null;
    static readonly PropertyInfo Hidden = typeof(PSMemberInfo).GetProperty(
        "IsHidden",
        BindingFlags.NonPublic | BindingFlags.Instance
    );
    static readonly ConcurrentDictionary<string, bool> Printed = new();
    readonly string owner;

    public MissingProperty(string owner, string name, string reason)
    {
        (this.owner, Reason) = (owner, reason);
        SetMemberName(name);
        Hidden.SetValue(this, true);
    }

    public string Reason { get; }
    string What => Describe(owner, Name);

    public static string Describe(string owner, string name) => $"The property {owner}.{name}";

    /// <summary>
    /// Finds the groups "owner" and "name" in a result of Describe. Only texts cross to other processes.
    /// </summary>
    internal static readonly Regex Described = PatternOf(Describe("OWNER", "NAME"));
    static readonly Regex Placeholders = PatternOf(
        Gaps.Sentence(Describe("OWNER", "NAME"), null),
        Gaps.Sentence(Describe("OWNER", "NAME"), "REASON")
    );

    /// <summary>Derives a pattern from samples, so that it follows any change of their wording.</summary>
    static Regex PatternOf(params string[] samples)
    {
        string alternatives = string.Join("|", samples.Select(Regex.Escape))
            .Replace("OWNER", @"(?<owner>\w+)")
            .Replace("NAME", @"(?<name>\w+)")
            .Replace("REASON", "(?<reason>.*)");
        return new Regex($"^(?:{alternatives})$");
    }

    public override object Value
    {
        get
        {
            if (Placeholder(owner, Name, Reason) is string placeholder)
                return placeholder;
            Gaps.Record(What, Reason);
            string message = Gaps.Sentence(What, Reason),
                preference = $"{ScriptBlock.Create("$ErrorActionPreference").InvokeReturnAsIs()}";
            if (preference == "Stop")
                throw new MethodException(message); // PowerShell hides other exceptions of a getter
            if (preference is not ("SilentlyContinue" or "Ignore") && Printed.TryAdd(message, true))
                ScriptBlock.Create("$Host.UI.WriteErrorLine($args[0])").Invoke(message);
            return null;
        }
        set => throw new SetValueException(LabException.NotEmulated(What, Reason).Message);
    }

    public override PSMemberTypes MemberType => PSMemberTypes.CodeProperty;
    public override string TypeNameOfValue => typeof(object).FullName;
    public override bool IsGettable => true;
    public override bool IsSettable => false;

    public override PSMemberInfo Copy() => new MissingProperty(owner, Name, Reason);

    /// <summary>
    /// Reads a missing property of a .NET class. That fails, unless the object is being sent to another session.
    /// </summary>
    public static object Read(string owner, string name, string reason = null) =>
        Placeholder(owner, name, reason) ?? throw Error(owner, name, reason);

    /// <summary>
    /// Records a gap, and returns a MethodException. PowerShell turns any other exception of a getter into $null.
    /// </summary>
    internal static Exception Error(string owner, string name, string reason)
    {
        Gaps.Record(Describe(owner, name), reason);
        return new MethodException(Gaps.Sentence(Describe(owner, name), reason));
    }

    /// <summary>
    /// Returns the text that stands for a missing property if PowerShell's serializer is the reader, and null
    /// otherwise. The text that goes to a job's caller or to a file stays a text, so it counts as a gap.
    /// </summary>
    internal static string Placeholder(string owner, string name, string reason)
    {
        var callers = new StackTrace().GetFrames().Select(frame => frame.GetMethod()?.DeclaringType?.Name).ToList();
        if (!callers.Contains("InternalSerializer"))
            return null;
        string what = Describe(owner, name);
        if (!callers.Contains("Fragmentor") || !(CallerConverts || Gaps.GoToClient))
            Gaps.Record(what, reason);
        return Gaps.Sentence(what, reason);
    }

    /// <summary>Returns the property that a placeholder stands for, or null for any other value.</summary>
    internal static MissingProperty FromPlaceholder(string name, object value) =>
        value is string text && Placeholders.Match(text) is { Success: true } found
            ? new MissingProperty(
                found.Groups["owner"].Value,
                name,
                found.Groups["reason"].Success ? found.Groups["reason"].Value : null
            )
            : null;
}

/// <summary>Replaces the placeholders in each object that a remote session returns.</summary>
public sealed class PlaceholderConverter : PSTypeConverter
{
    [TypeConverter(typeof(PlaceholderConverter))]
    public sealed class Target;

    internal static void AddTo(TypeTable types)
    {
        foreach (
            string type in new[]
            {
                typeof(LabObject).FullName,
                typeof(PSCustomObject).FullName,
                "Microsoft.FailoverClusters.PowerShell.ClusterParameter",
            }
        )
            types.AddType(new TypeData($"Deserialized.{type}") { TargetTypeForDeserialization = typeof(Target) });
    }

    public override bool CanConvertFrom(PSObject source, Type type) => true;

    public override object ConvertFrom(PSObject source, Type type, IFormatProvider format, bool ignoreCase)
    {
        var all = source.Properties.ToList();
        var shown = new List<string>();
        foreach (var property in all)
            if (
                property is PSProperty or PSNoteProperty
                && MissingProperty.FromPlaceholder(property.Name, property.Value) is { } missing
            )
            {
                source.Properties.Remove(property.Name);
                source.Properties.Add(missing);
            }
            else
                shown.Add(property.Name);
        if (shown.Count < all.Count && all.Exists(each => each is PSProperty))
            // The default view would read the missing properties of a .NET object. Those of a custom object are hidden.
            source.Members.Add(
                new PSMemberSet("PSStandardMembers", new[] { new PSPropertySet("DefaultDisplayPropertySet", shown) }),
                preValidated: true
            );
        return source;
    }

    public override bool CanConvertFrom(object source, Type type) => false;

    public override object ConvertFrom(object source, Type type, IFormatProvider format, bool ignoreCase) =>
        throw new NotSupportedException();

    public override bool CanConvertTo(object source, Type type) => false;

    public override object ConvertTo(object source, Type type, IFormatProvider format, bool ignoreCase) =>
        throw new NotSupportedException();
}
