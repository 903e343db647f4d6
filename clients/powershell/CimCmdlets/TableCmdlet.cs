using System;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;
using System.Reflection;
using HvCluster;

namespace Microsoft.Management.Infrastructure.CimCmdlets;

/// <summary>
/// A cmdlet that lists the CIM class of its output type, like those that Windows generates from CIM classes. It needs
/// no code: a parameter filters by the property of the same name, and a piped instance by its disk or network adapter.
/// </summary>
public abstract class TableCmdlet : HostCmdlet
{
    static readonly string[] NoFilters = { "CimSession", "ComputerName", "Credential", "ThrottleLimit" };

    Type Output => GetType().GetCustomAttribute<OutputTypeAttribute>().Type[0].Type;

    protected override void Run()
    {
        var input = MyInvocation
            .BoundParameters.Values.SelectMany(Items)
            .OfType<PSObject>()
            .FirstOrDefault(Instances.IsInstance);
        if (input == null)
            EachHost(host => Write(Table(host)));
        else if (Instances.Origin(input) is var origin)
            Write(
                Table(origin.ServerName)
                    .FindAll(each =>
                        origin.About("device") is string device && Instances.Origin(each).About("device") == device
                    )
            );
    }

    List<PSObject> Table(string host) => Instances.Table(host, Output.Name);

    void Write(List<PSObject> instances)
    {
        foreach (var (name, value) in MyInvocation.BoundParameters)
            if (
                value is not SwitchParameter
                && !CommonParameters.Contains(name)
                && !NoFilters.Contains(name)
                && !Items(value).OfType<PSObject>().Any(Instances.IsInstance)
            )
                instances = Filter(instances, name, value);
        foreach (var each in instances)
        {
            each.TypeNames.Insert(2, Output.FullName); // selects the default columns
            WriteObject(each);
        }
    }

    /// <summary>
    /// Keeps the instances whose property matches one of `values`, and reports each exact value that none has.
    /// </summary>
    protected virtual List<PSObject> Filter(List<PSObject> instances, string property, object values)
    {
        foreach (object value in Items(values))
            if (
                !WildcardPattern.ContainsWildcardCharacters($"{value}")
                && !instances.Any(each => Like(Property(each, property), value))
            )
                WriteError(Translate(NotFound(property, value), value));
        return instances.FindAll(each => Like(Property(each, property), values));
    }

    protected virtual LabException NotFound(string property, object value) => NoInstance(Output.Name, property, value);

    /// <summary>Returns the error for a value of a property that no instance of a class has.</summary>
    public static LabException NoInstance(string className, string property, object value) =>
        new(
            $"No {className} objects found with property '{property}' equal to '{value}'.  Verify the value of the property and retry.",
            $"CmdletizationQuery_NotFound_{property}",
            ErrorCategory.ObjectNotFound
        );
}
