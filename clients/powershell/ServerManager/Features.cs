using System;
using System.Linq;
using HvCluster;

namespace Microsoft.Windows.ServerManager.Commands;

partial class Feature
{
    internal static LabException Unknown(string name) =>
        LabException.NotEmulated($"The feature {name}", "add it to the lab file as [[windows.feature]]");
}

partial class GetWindowsFeatureCommand
{
    protected override void Run() =>
        EachHost(host =>
        {
            var features = Fetch<Feature>("features", host);
            foreach (string name in Name ?? ["*"])
                if (name == "*" || (name.Contains('*') && !features.Exists(feature => Like(feature.Name, name))))
                    Gaps.Report("short-list", "Features");
            WriteObject(Match(features, Name, Feature.Unknown), true);
        });
}

/// <summary>
/// The result of Install-WindowsFeature. `FeatureResult` has the features that were not installed before.
/// </summary>
partial class FeatureOperationResult
{
    public bool Success => true;
    public RestartState RestartNeeded => RestartState.No;
    public FeatureOperationExitCode ExitCode =>
        FeatureResult.Length == 0 ? FeatureOperationExitCode.NoChangeNeeded : FeatureOperationExitCode.Success;
    public Feature[] FeatureResult { get; internal init; }
}

partial class InstallWindowsFeatureCommand
{
    static readonly string[] Emulated =
    {
        "Failover-Clustering",
        "RSAT-Clustering-PowerShell",
        "Hyper-V",
        "Hyper-V-PowerShell",
        "Multipath-IO",
        "FS-FileServer",
    };

    protected override void Run() =>
        EachHost(host =>
        {
            var features = Fetch<Feature>("features", host);
            if (Name.FirstOrDefault(name => !features.Any(feature => Like(feature.Name, name))) is string unknown)
                throw Feature.Unknown(unknown);
            var added = features.FindAll(feature => !feature.Installed && Like(feature.Name, Name));
            foreach (var feature in added.Where(feature => !Like(feature.Name, Emulated)))
                Gaps.Report("feature-listed", feature.Name);
            if (!ShouldProcess(host))
                return;
            foreach (var feature in added)
                Post($"windows/entries/feature{ViewOn(host)}", "name", feature.Name, "installed", true);
            WriteObject(
                new FeatureOperationResult
                {
                    FeatureResult = Fetch<Feature>("features", host).Intersect(added).ToArray(),
                }
            );
        });
}
