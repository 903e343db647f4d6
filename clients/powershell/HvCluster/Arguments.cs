// What generated signatures use in place of the types that a lab does not have.
using System.Linq;
using System.Management.Automation;

namespace HvCluster;

/// <summary>
/// The type of a parameter that is not emulated and whose real type does not exist here. Any value converts to it.
/// </summary>
public sealed class Opaque
{
    public Opaque(object value) { }
}

/// <summary>
/// Lets a parameter take only CIM instances, or anything else. Instances and sessions are both PSObjects here, so their
/// type cannot tell PowerShell which parameter the pipeline's input is for.
/// </summary>
public sealed class CimInstancesAttribute(bool required) : ArgumentTransformationAttribute
{
    public override object Transform(EngineIntrinsics engine, object given)
    {
        static bool IsInstance(object item) =>
            item != null
            && PSObject
                .AsPSObject(item)
                .TypeNames.Any(name =>
                    name.StartsWith("Microsoft.Management.Infrastructure.CimInstance")
                    || name.StartsWith("System.Management.ManagementObject")
                );
        var items = LanguagePrimitives.GetEnumerable(given)?.Cast<object>() ?? new[] { given };
        return items.All(item => IsInstance(item) == required)
            ? given
            : throw new PSInvalidCastException(
                required ? "The value is not a CIM instance." : "The value is not a CIM session."
            );
    }
}
