using System;
using System.Linq;
using HvCluster;

namespace Microsoft.Windows.ServerManager.Commands;

partial class Feature
{
    internal static LabException Unknown(string name) => LabException.NotEmulated($"The feature {name}", "add it to the lab file as [[windows.feature]]");
}

partial class GetWindowsFeatureCommand
{
    protected override void Run() => EachHost(host =>
    {
        var features = Fetch<Feature>("features", host);
        foreach (string name in Name ?? ["*"])
            if (name == "*" || (name.Contains('*') && !features.Exists(feature => Like(feature.Name, name)))) Gaps.Report("short-list", "Features");
        WriteObject(Match(features, Name, Feature.Unknown), true);
    });
}

partial class InstallWindowsFeatureCommand
{
    protected override void Run() => EachHost(host =>
    {
        var features = Fetch<Feature>("features", host);
        if (Name.FirstOrDefault(name => !features.Any(each => each.Installed && Like(each.Name, name))) is string missing)
            throw LabException.NotEmulated($"Installing the feature {missing}", "add it to the lab file as [[windows.feature]]");
        if (ShouldProcess(host)) WriteObject(new { Success = true, RestartNeeded = "No", ExitCode = "NoChangeNeeded", FeatureResult = Array.Empty<object>() });
    });
}
