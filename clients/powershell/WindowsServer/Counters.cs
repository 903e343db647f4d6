using System;
using System.Collections.Generic;
using System.Linq;
using System.Text.RegularExpressions;

namespace HvCluster.WindowsServer;

partial class PerformanceCounterSample
{
    public DateTime Timestamp { get; } = DateTime.Now;
}

partial class PerformanceCounterSampleSet
{
    public DateTime Timestamp { get; } = DateTime.Now;
    public PerformanceCounterSample[] CounterSamples { get; internal init; }
    public string Readings => string.Concat(CounterSamples.Select(each => $"{each.Path} :\n{each.CookedValue}\n\n"));
}

partial class GetCounterCommand
{
    static readonly string[] Defaults = { @"\Processor(_Total)\% Processor Time", @"\Memory\% Committed Bytes In Use" };

    protected override string ErrorId(uint code) => "CounterApiError";

    protected override void Run()
    {
        if (ListSet != null)
        {
            EachHost(List);
            return;
        }
        if (Counter == null)
            Gaps.Report("short-list", "The default counters");
        for (long taken = 0; Continuous || taken < (MaxSamples ?? 1); taken++)
        {
            if (taken > 0)
                WaitUntil(() => false, SampleInterval ?? 1);
            var samples = new List<PerformanceCounterSample>();
            foreach (string path in Counter ?? Defaults)
                if (Regex.Match(path, @"^\\\\([^\\]+)(.*)") is { Success: true } remote)
                    Try(
                        path,
                        () => samples.AddRange(Sample(Computer.Resolve(remote.Groups[1].Value), remote.Groups[2].Value))
                    );
                else
                    EachHost(host => samples.AddRange(Sample(host, path)));
            if (samples.Count == 0)
                return;
            WriteAs(
                new[] { new PerformanceCounterSampleSet { CounterSamples = samples.ToArray() } },
                "Microsoft.PowerShell.Commands.GetCounter.PerformanceCounterSampleSet"
            );
        }
    }

    IEnumerable<PerformanceCounterSample> Sample(string host, string path)
    {
        var found = Get(Lab.Query("windows/counters", "as_node", host, "path", path));
        if (path[path.LastIndexOf('\\')..].Contains('*'))
            Gaps.Report("short-list", $"The counters {path}");
        return found.EnumerateArray().Select(each => LabObject.From<PerformanceCounterSample>(each));
    }

    void List(string host)
    {
        var found = Fetch<CounterSet>("counter-sets", host).FindAll(each => Like(each.CounterSetName, ListSet));
        if (found.Count == 0)
            throw LabException.NotEmulated(
                $"The counter set {string.Join(", ", ListSet)}",
                "add its counters to the lab file as [[windows.counter]]"
            );
        Gaps.Report("short-list", "Performance counters");
        WriteObject(found, true);
    }
}
