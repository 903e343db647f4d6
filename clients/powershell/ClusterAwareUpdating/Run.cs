using System;
using System.Linq;
using HvCluster;

namespace Microsoft.ClusterAwareUpdating.Commands;

partial class InvokeCauRunCommand
{
    protected override void Run()
    {
        if (FailbackMode != null && !FailbackMode.Equals("Immediate", StringComparison.OrdinalIgnoreCase))
            throw LabException.NotEmulated(
                $"Invoke-CauRun -FailbackMode {FailbackMode}",
                "the roles always fail back at once"
            );
        var members = Get($"windows/nodes{View}").EnumerateArray().Select(node => node.GetProperty("Name").GetString());
        // The lab updates only the nodes that it is given, or all of them in its own order.
        string[] order =
            NodeOrder == null
                ? []
                : NodeOrder.Select(Computer.Resolve).Union(members, StringComparer.OrdinalIgnoreCase).ToArray();
        if (!ShouldProcess(ClusterName ?? "this cluster"))
            return;
        Gaps.Report("update-installs-nothing", "Invoke-CauRun");
        Post("update", "nodes", order);
    }
}
