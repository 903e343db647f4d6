// The cmdlets that create and remove the cluster, and that add a node to it.
using System;
using System.Linq;
using System.Text.RegularExpressions;
using HvCluster;

namespace Microsoft.FailoverClusters.PowerShell;

partial class NewClusterCommand
{
    protected override string View => ""; // no node has a cluster to ask yet

    protected override void Run()
    {
        var distinguished = Regex.Match(Name, @"^\s*CN\s*=\s*([^,]+?)\s*,", RegexOptions.IgnoreCase);
        string name = distinguished.Success ? distinguished.Groups[1].Value : Name;
        if (StaticAddress?.Length > 1)
            throw LabException.NotEmulated("More than one static address", "only one network allows clients");
        if (distinguished.Success)
            Gaps.Report("organizational-unit", Name);
        Act(
            name,
            "while creating the cluster",
            () =>
            {
                var nodes = NodeNames(Node).Select(HostWithClustering).Distinct().ToArray();
                Post(
                    "new-cluster",
                    "name",
                    name,
                    "nodes",
                    nodes,
                    "static_address",
                    StaticAddress?[0].Split('/')[0],
                    "no_storage",
                    NoStorage.IsPresent
                );
                var cluster = All<Cluster>()[0];
                ReportDifferences(cluster);
                WriteObject(cluster.WithPropertiesOfVersion());
            }
        );
    }

    void ReportDifferences(Cluster cluster)
    {
        All<ClusterResource>().ForEach(ReportIfUnformatted);
        if (AdministrativeAccessPoint != null && AdministrativeAccessPoint != cluster.AdministrativeAccessPoint)
            Gaps.Report("access-point", $"-AdministrativeAccessPoint {AdministrativeAccessPoint}");
        if (ManagementPointNetworkType == AdminAccessPointResType.Distributed)
            Gaps.Report("access-point", "-ManagementPointNetworkType Distributed");
        if (StaticAddress != null)
            ReportIfOutsideNetwork(StaticAddress[0]);
    }
}

partial class RemoveClusterCommand
{
    protected override void Run()
    {
        RequireClusterInput();
        string name = All<Cluster>()[0].Name;
        if (
            !ShouldProcess(name, "Remove the cluster")
            || !(Force || ShouldContinue($"Are you sure you want to completely remove the cluster {name}?", ""))
        )
            return;
        Act(
            name,
            "while removing the cluster",
            () =>
            {
                var kept = All<ClusterSharedVolume>().FindAll(volume => Is(volume, "holds_disks", true));
                Post("remove-cluster", "force", Force.IsPresent);
                kept.ForEach(volume => Gaps.Report("volume-outlives-cluster", volume.Name));
            }
        );
    }
}

partial class AddClusterNodeCommand
{
    protected override void Run()
    {
        All<Cluster>();
        foreach (string name in NodeNames(Name))
            Act(
                name,
                "adding node",
                () =>
                {
                    string host = HostWithClustering(name);
                    if (All<ClusterNode>().Exists(node => Is(node, "Name", host)))
                        throw new LabException($"The computer '{host}' is already joined to a cluster.");
                    Post("add-node", "name", host);
                    if (!NoStorage)
                        Values<ClusterDiskInfo>("available-disks").ForEach(disk => AddDisk(disk));
                    WriteObject(One<ClusterNode>(host));
                }
            );
    }
}
