using System;
using System.Collections.Generic;

namespace Microsoft.Management.Infrastructure.CimCmdlets;

/// <summary>A session holds only the name of its computer.</summary>
public sealed record CimSession(uint Id, string Name, Guid InstanceId, string ComputerName, string Protocol)
{
    /// <summary>The sessions that Get-CimSession lists.</summary>
    public static readonly List<CimSession> Open = new();

    /// <summary>Returns the session through which an object of `computer` was fetched. It is not listed.</summary>
    public static CimSession To(string computer) => new(0, null, Guid.Empty, computer, null);

    public void Close()
    {
        lock (Open)
            Open.Remove(this);
    }

    public void Dispose() => Close();

    public override string ToString() => $"CimSession: {ComputerName}";
}
