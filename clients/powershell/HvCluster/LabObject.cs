using System;
using System.Collections;
using System.Collections.Generic;
using System.Globalization;
using System.Management.Automation;
using System.Text.Json;

namespace HvCluster;

/// <summary>
/// An object of the lab, backed by a JSON object with Windows' property names. It prints as its name and equals it.
/// If its type has a route, its properties follow the lab, as those of a real cluster object do.
/// </summary>
public abstract class LabObject : IComparable
{
    JsonElement row;
    Lab.Listing listing;
    string name,
        view;
    string differenceOfState;

    /// <summary>The API path that lists the objects of this type, or null if they are plain values.</summary>
    protected virtual string Route => null;

    /// <summary>
    /// Wraps a JSON object, or a name whose object is fetched on first use. `view` is a query string.
    /// </summary>
    public static T From<T>(JsonElement json, string view = null)
        where T : LabObject, new() => (T)new T().Fill(json, view, null);

    /// <summary>Wraps values that a cmdlet has computed, given as an anonymous object.</summary>
    public static T Of<T>(object values)
        where T : LabObject, new() => From<T>(JsonSerializer.SerializeToElement(values));

    public static T Named<T>(string name, string view)
        where T : LabObject, new() => new T { name = name, view = view };

    public static List<T> From<T>(Lab.Listing listing, string view)
        where T : LabObject, new()
    {
        var found = new List<T>(listing.Rows.Count);
        foreach (var row in listing.Rows)
            found.Add((T)new T().Fill(row, view, listing));
        return found;
    }

    public static string PathOf<T>(string view)
        where T : LabObject, new() => new T().Route + view;

    /// <summary>Returns the query string that `source` was fetched with.</summary>
    public static string ViewOf(LabObject source) => source.view;

    /// <summary>Returns a field as text, as it was last fetched, or null. The field need not be a property.</summary>
    public static string Field(LabObject source, string field) =>
        (source.row.ValueKind == JsonValueKind.Object ? source.row : source.Current()).TryGetProperty(
            field,
            out var value
        )
        && value.ValueKind != JsonValueKind.Null
            ? value.ToString()
            : null;

    /// <summary>Returns the JSON object behind `source`, fetching it again if it is out of date.</summary>
    public static JsonElement Row(LabObject source) => source.Current();

    /// <summary>Reports a difference when the script first reads the State of `source`, other than to show it.</summary>
    public static void MarkState(LabObject source, string difference) => source.differenceOfState = difference;

    /// <summary>Replaces the JSON behind this object, which may have a new name.</summary>
    protected void Refill(JsonElement json) => Fill(json, view, null);

    LabObject Fill(JsonElement json, string view, Lab.Listing listing)
    {
        this.view = view;
        this.listing = listing;
        if (json.ValueKind == JsonValueKind.String)
            name = json.GetString();
        else if ((row = json).TryGetProperty("Name", out var found))
            name = found.GetString();
        return this;
    }

    JsonElement Current()
    {
        if (Route == null)
            return row = Latest(row);
        if (name == null || (listing != null && listing.IsRecent))
            return row;
        try
        {
            var latest = Lab.Recent(Route + view);
            if (FollowsId && row.ValueKind == JsonValueKind.Object)
                name = NameIn(latest);
            if (!latest.TryFind(name, out var found))
                throw new LabException($"'{name}' no longer exists.", null, ErrorCategory.ObjectNotFound);
            listing = latest;
            return row = found;
        }
        catch (LabException) when (KeepsLastValues)
        {
            return row;
        }
    }

    /// <summary>Whether the object can be renamed, and is then found by its Id.</summary>
    protected virtual bool FollowsId => false;

    string NameIn(Lab.Listing latest)
    {
        string id = row.GetProperty("Id").GetString();
        if (latest.TryFind(name, out var same) && same.GetProperty("Id").ValueEquals(id))
            return same.GetProperty("Name").GetString();
        int position = latest.Rows.FindIndex(other => other.GetProperty("Id").ValueEquals(id));
        return position < 0 ? name : latest.Rows[position].GetProperty("Name").GetString();
    }

    /// <summary>Returns the current JSON of an object whose type has no route.</summary>
    protected virtual JsonElement Latest(JsonElement row) => row;

    /// <summary>Whether the object keeps its last values once it is gone or its host does not respond.</summary>
    protected virtual bool KeepsLastValues => false;

    /// <summary>Returns a property. One that the API does not report is not emulated.</summary>
    protected T Read<T>(string property)
    {
        if (FollowsId && listing is { IsUnchanged: false })
            Current();
        if (property == "Name" && name != null && (Route != null || row.ValueKind != JsonValueKind.Object))
            return (T)(object)name;
        var current = Current();
        if (current.ValueKind != JsonValueKind.Object || !current.TryGetProperty(property, out var value))
            return Absent<T>(current, property);
        if (Gaps.IsMarked(current, property, out _) && !Gaps.IsInCmdlet)
            Gaps.ReportMarked(current, property);
        if (property == "State" && differenceOfState != null && !Gaps.IsInCmdlet && !Gaps.IsFormatting)
        {
            Gaps.Report(differenceOfState, name);
            differenceOfState = null;
        }
        return (T)Convert(value, typeof(T), view);
    }

    T Absent<T>(JsonElement current, string property)
    {
        if (current.ValueKind == JsonValueKind.Object && current.TryGetProperty("in_later_versions", out var later))
            foreach (var each in later.EnumerateArray())
                // PowerShell makes this $null, which is what that version of Windows gives.
                if (each.ValueEquals(property))
                    throw new MissingMemberException(
                        $"The lab's version of Windows Server has no property {property}."
                    );
        string remedy = Remedy(current, property);
        return typeof(T).IsAssignableFrom(typeof(string))
            ? (T)Missing(property, remedy)
            : throw NotEmulated(property, remedy);
    }

    /// <summary>Returns how to give a value to a property that `row` leaves out, or null.</summary>
    public static string Remedy(JsonElement row, string property) =>
        row.ValueKind == JsonValueKind.Object
        && row.TryGetProperty("unset", out var unset)
        && unset.TryGetProperty(property, out var remedy)
            ? remedy.GetString()
            : null;

    /// <summary>Assigns a property that the table marks with "!".</summary>
    protected virtual void Write(string property, object value) => throw NotEmulated(property);

    protected Exception NotEmulated(string property, string reason = null) =>
        MissingProperty.Error(GetType().Name, property, reason);

    protected object Missing(string property, string reason = null) =>
        MissingProperty.Read(GetType().Name, property, reason);

    /// <summary>
    /// Converts JSON to `type`. Enums come as names or numbers, and other objects as names or in full.
    /// </summary>
    public static object Convert(JsonElement value, Type type, string view = null)
    {
        if (value.ValueKind == JsonValueKind.Null)
            return null;
        type = Nullable.GetUnderlyingType(type) ?? type;
        if (type == typeof(string))
            return value.ToString();
        if (type.IsEnum)
            return Enum.Parse(type, value.ToString(), true);
        if (type.IsSubclassOf(typeof(LabObject)))
            return ((LabObject)Activator.CreateInstance(type)).Fill(value, view, null);
        if (value.ValueKind == JsonValueKind.Array)
            return ConvertList(value, type, view);
        if (type == typeof(TimeSpan))
            return TimeSpan.FromSeconds(value.GetDouble());
        object plain = value.ValueKind switch
        {
            JsonValueKind.True or JsonValueKind.False => value.GetBoolean(),
            JsonValueKind.Number => value.TryGetInt64(out long whole) ? whole : (object)value.GetDouble(),
            JsonValueKind.String => value.GetString(),
            _ => ConvertObject(value),
        };
        return LanguagePrimitives.ConvertTo(plain, type, CultureInfo.InvariantCulture);
    }

    static PSObject ConvertObject(JsonElement value)
    {
        var result = new PSObject();
        foreach (var field in value.EnumerateObject())
            result.Properties.Add(new PSNoteProperty(field.Name, Convert(field.Value, typeof(object))));
        return result;
    }

    static object ConvertList(JsonElement value, Type type, string view)
    {
        var item =
            type.IsArray ? type.GetElementType()
            : type.IsGenericType ? type.GenericTypeArguments[0]
            : type == typeof(object) ? type
            : typeof(string);
        var items = Array.CreateInstance(item, value.GetArrayLength());
        int next = 0;
        foreach (var each in value.EnumerateArray())
            items.SetValue(Convert(each, item, view), next++);
        if (type.IsInstanceOfType(items))
            return items;
        var list = (IList)Activator.CreateInstance(type);
        foreach (var each in items)
            list.Add(each);
        return list;
    }

    public override string ToString() => name ?? GetType().FullName;

    public override bool Equals(object other)
    {
        other = other is PSObject wrapped ? wrapped.BaseObject : other;
        if (name == null)
            return ReferenceEquals(this, other);
        return (other is string || other?.GetType() == GetType())
            && name.Equals(other.ToString(), StringComparison.OrdinalIgnoreCase);
    }

    public override int GetHashCode() => StringComparer.OrdinalIgnoreCase.GetHashCode(ToString());

    int IComparable.CompareTo(object other) => StringComparer.OrdinalIgnoreCase.Compare(ToString(), other?.ToString());
}
