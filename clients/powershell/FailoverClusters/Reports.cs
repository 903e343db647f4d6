// The cmdlets that write files.
using System;
using System.IO;
using System.Linq;
using System.Text.RegularExpressions;
using HvCluster;

namespace Microsoft.FailoverClusters.PowerShell;

partial class GetClusterLogCommand
{
    protected override void Run()
    {
        RequireCluster();
        // Logs are needed most when the cluster is down, so this does not ask a node for the list of nodes.
        var nodes =
            Node != null || Input is ClusterNode
                ? NodeNames(Node)
                : Get("computers").EnumerateArray().Select(node => node.GetProperty("name").GetString());
        foreach (string node in nodes)
            Act(
                node,
                "while generating the log of node",
                () =>
                {
                    string text = Lab.GetText(
                        Lab.Query("log", "node", node, "minutes", TimeSpan, "local_time", UseLocalTime.IsPresent),
                        Cancel
                    );
                    var file = new FileInfo(
                        Destination == null
                            ? Path.Combine(WindowsPath.Drive(node), "Windows/Cluster/Reports/Cluster.log")
                            : LabFiles.ForWriting(
                                Path.Combine(GetUnresolvedProviderPathFromPSPath(Destination), $"{node}_cluster.log")
                            )
                    );
                    file.Directory.Create();
                    File.WriteAllText(file.FullName, text);
                    Gaps.Report("own-messages", "The cluster log");
                    WriteAll(InvokeProvider.Item.Get(new[] { file.FullName }, force: true, literalPath: true));
                }
            );
    }
}

partial class TestClusterCommand
{
    protected override string View => Node != null || List ? "" : base.View; // hosts need no cluster to be tested

    /// <summary>Returns whether a name has the form of one of Windows' tests, but is not one of the lab's.</summary>
    bool IsMissingTest(string name) =>
        Regex.IsMatch(name, "^(List |Validate |Verify |Storage Spaces Direct$)", RegexOptions.IgnoreCase)
        && !Post("validate", "run", false)
            .GetProperty("tests")
            .EnumerateArray()
            .Any(test => name.Equals(test.GetProperty("name").GetString(), StringComparison.OrdinalIgnoreCase));

    void ReportOtherNodes(string[] named)
    {
        const int Disabled = 4;
        bool IsOutside(string host) =>
            Get($"windows/services/ClusSvc{ViewFrom(host)}").GetProperty("StartType").GetInt32() == Disabled;
        if (named.Length < Get("computers").GetArrayLength())
            Gaps.Report("validation-of-all-nodes", "Test-Cluster -Node");
        if (!ClusterExists)
            return;
        foreach (string host in named.Where(IsOutside))
            Gaps.Report("validation-of-new-node", host);
    }

    protected override void Run()
    {
        if (!List && !ShouldProcess(Cluster ?? Lab.Node, "Validate the cluster"))
            return;
        if (Node != null)
            ReportOtherNodes(Node.Select(HostName).Distinct().ToArray());
        else if (!List)
            RequireCluster();
        if (Include?.FirstOrDefault(IsMissingTest) is string missing)
            throw LabException.NotEmulated($"The test '{missing}'", "see Test-Cluster -List");
        var report = Post(
            "validate",
            "include",
            Include,
            "ignore",
            Ignore?.Where(name => !IsMissingTest(name)),
            "run",
            !List
        );
        var tests = report.GetProperty("tests").EnumerateArray();
        if (List)
        {
            WriteAll(tests.Select(test => LabObject.From<ClusterTestInfo>(test)));
            return;
        }
        foreach (var test in tests)
            if (test.GetProperty("outcome").GetString() is var outcome and ("Failed" or "Warning"))
                WriteWarning(
                    $"{test.GetProperty("category")} - {test.GetProperty("name")}: The test reported "
                        + (outcome == "Failed" ? "failure." : "some warnings.")
                );
        var file = new FileInfo(
            ReportName != null
                ? LabFiles.ForWriting(GetUnresolvedProviderPathFromPSPath(ReportName + ".htm"))
                : Path.Combine(
                    WindowsPath.Drive(Lab.Node),
                    $"Windows/Temp/Validation Report {DateTime.Now:yyyy.MM.dd 'At' HH.mm.ss}.htm"
                )
        );
        file.Directory.Create();
        File.WriteAllText(file.FullName, report.GetProperty("html").GetString());
        var reports = Directory.CreateDirectory(Path.Combine(WindowsPath.Drive(Lab.Node), "Windows/Cluster/Reports"));
        File.WriteAllText(Path.Combine(reports.FullName, file.Name), report.GetProperty("html").GetString());
        WriteAll(InvokeProvider.Item.Get(new[] { file.FullName }, force: true, literalPath: true));
    }
}
