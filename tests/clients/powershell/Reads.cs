using System;
using System.Collections.Generic;
using System.Linq;
using System.Reflection;
using System.Reflection.Emit;

/// <summary>Follows the calls in a cmdlet's compiled code, to find out which parameters it reads.</summary>
public static class Reads
{
    const BindingFlags Any = BindingFlags.Public | BindingFlags.NonPublic | BindingFlags.Instance | BindingFlags.Static;
    static readonly Dictionary<short, OpCode> Codes = typeof(OpCodes)
        .GetFields()
        .Select(field => (OpCode)field.GetValue(null))
        .ToDictionary(code => code.Value);

    /// <summary>
    /// Returns the names of the methods that Run can reach, such as get_Name, and the strings in its own methods.
    /// </summary>
    public static HashSet<string> Of(Type cmdlet)
    {
        var found = new HashSet<string>(StringComparer.OrdinalIgnoreCase);
        var seen = new HashSet<MethodBase>();
        var bases = new List<Type>();
        for (var type = cmdlet; type != null; type = type.BaseType)
            bases.Add(type);
        bool IsOwn(Type type) =>
            type != null && (bases.Exists(type.HasSameMetadataDefinitionAs) || IsOwn(type.DeclaringType));
        void Visit(MethodBase method)
        {
            if (!IsOwn(method.DeclaringType) || !seen.Add(method))
                return;
            found.Add(method.Name);
            if (method.DeclaringType.Namespace.StartsWith("System"))
                return;
            if (method is MethodInfo { IsVirtual: true } info)
                foreach (
                    var each in cmdlet
                        .GetMethods(Any)
                        .Where(each => each.GetBaseDefinition().HasSameMetadataDefinitionAs(info.GetBaseDefinition()))
                )
                    Visit(each);
            if (method.IsConstructor && method.DeclaringType.GetMethod("MoveNext", Any) is { } iterator)
                Visit(iterator);
            byte[] code = method.GetMethodBody()?.GetILAsByteArray() ?? Array.Empty<byte>();
            for (int at = 0; at < code.Length; )
            {
                var operand = Codes[code[at] == 0xFE ? (short)(code[at++] << 8 | code[at++]) : code[at++]].OperandType;
                if (operand == OperandType.InlineString)
                    found.Add(method.Module.ResolveString(BitConverter.ToInt32(code, at)));
                if (
                    operand == OperandType.InlineField
                    && method.Module.ResolveField(
                        BitConverter.ToInt32(code, at),
                        method.DeclaringType.GetGenericArguments(),
                        method.IsGenericMethod ? method.GetGenericArguments() : null
                    )
                        is { IsStatic: true } field
                    && field.FieldType == typeof(string[])
                )
                    found.UnionWith((string[])field.GetValue(null));
                if (operand == OperandType.InlineMethod)
                    Visit(
                        method.Module.ResolveMethod(
                            BitConverter.ToInt32(code, at),
                            method.DeclaringType.GetGenericArguments(),
                            method.IsGenericMethod ? method.GetGenericArguments() : null
                        )
                    );
                at += operand switch
                {
                    OperandType.InlineNone => 0,
                    OperandType.ShortInlineBrTarget or OperandType.ShortInlineI or OperandType.ShortInlineVar => 1,
                    OperandType.InlineVar => 2,
                    OperandType.InlineI8 or OperandType.InlineR => 8,
                    OperandType.InlineSwitch => 4 + 4 * BitConverter.ToInt32(code, at),
                    _ => 4,
                };
            }
        }
        Visit(cmdlet.GetMethod("Run", Any));
        return found;
    }
}
