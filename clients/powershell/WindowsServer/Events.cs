// The cmdlets that read and write a host's event logs.
using System;
using System.Collections;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;
using System.Text.RegularExpressions;
using System.Xml.Linq;
using System.Xml.XPath;

namespace HvCluster.WindowsServer;

public abstract class EventCmdlet : HostCmdlet
{
    /// <summary>Returns the host's logs that match `patterns`, and reports each pattern that matches none.</summary>
    protected List<EventLogConfiguration> Logs(string host, object patterns, bool classic = false)
    {
        var logs = Fetch<EventLogConfiguration>("event-logs", host).FindAll(each => each.IsClassicLog || !classic);
        foreach (object pattern in Items(patterns).Where(pattern => !logs.Any(each => Like(each.LogName, pattern))))
            WriteError(
                Translate(
                    LabException.NotEmulated($"The event log {pattern}", "add it to the lab file as [[windows.log]]"),
                    pattern
                )
            );
        return logs.FindAll(each => Like(each.LogName, patterns));
    }

    /// <summary>Reports a search of Windows' own events, unless it is limited to ids that the lab logs.</summary>
    protected void ReportMissingEvents(string host, object logNames, object providers, object ids)
    {
        foreach (var log in Logs(host, null).Where(log => Like(log.LogName, logNames)))
        {
            var row = LabObject.Row(log);
            if (!row.GetProperty("built_in_sources").EnumerateArray().Any(source => Like(source, providers)))
                continue;
            var logged = row.GetProperty("logged_ids").EnumerateArray().Select(id => $"{id}");
            if (!Items(ids).Any())
                Gaps.Report("missing-events", log.LogName);
            foreach (string id in Items(ids).Select(id => $"{id}").Except(logged))
                Gaps.Report("missing-events", $"Event {id}");
        }
    }
}

partial class GetWinEventCommand
{
    const string Query = "Query"; // the filter key under which an XPath query is kept
    static readonly string[] Keys = { "LogName", "ProviderName", "Id", "Level", "StartTime", "EndTime" };

    protected override void Run() =>
        EachHost(host =>
        {
            if (ListLog != null)
            {
                if (ListLog.Any(WildcardPattern.ContainsWildcardCharacters))
                    Gaps.Report("short-list", "Event logs");
                WriteObject(Logs(host, ListLog), true);
                return;
            }
            var filters = Filters().Where(filter => HasLogs(host, filter)).ToList();
            if (filters.Count == 0)
                return;
            var queriedIds = Regex.Matches(FilterXPath ?? FilterXml?.OuterXml ?? "", @"(?<=EventID\s*=\s*['""]?)\d+");
            foreach (var filter in filters)
                ReportMissingEvents(host, filter["LogName"], filter["ProviderName"], filter["Id"] ?? queriedIds);
            var found = Fetch<EventLogRecord>("events", host)
                .FindAll(each => filters.Any(filter => Matches(each, filter)));
            if (found.Count == 0)
                throw new LabException(
                    "No events were found that match the specified selection criteria.",
                    "NoMatchingEventsFound",
                    ErrorCategory.ObjectNotFound
                );
            if (Oldest)
                found.Reverse();
            WriteAs(
                found.Take((int)Math.Min(MaxEvents ?? int.MaxValue, int.MaxValue)),
                "System.Diagnostics.Eventing.Reader.EventLogRecord"
            );
        });

    IEnumerable<Hashtable> Filters()
    {
        if (FilterHashtable != null)
            return FilterHashtable.Select(Checked);
        if (FilterXml == null)
            return new[]
            {
                new Hashtable
                {
                    ["LogName"] = LogName,
                    ["ProviderName"] = ProviderName,
                    [Query] = EventQuery.Compile(FilterXPath ?? "*"),
                },
            };
        return XDocument
            .Parse(FilterXml.OuterXml)
            .Descendants("Select")
            .Select(select =>
            {
                string Log(XElement part) => (part.Attribute("Path") ?? part.Parent.Attribute("Path"))?.Value;
                var suppressed = select
                    .Parent.Elements("Suppress")
                    .Where(each => Log(each) == Log(select))
                    .Select(each => $" and not({each.Value})");
                return new Hashtable
                {
                    ["LogName"] = Log(select),
                    [Query] = EventQuery.Compile($"({select.Value}){string.Concat(suppressed)}"),
                };
            });
    }

    static Hashtable Checked(Hashtable given)
    {
        var filter = new Hashtable(given, StringComparer.OrdinalIgnoreCase);
        foreach (object key in filter.Keys)
            if (!Like(key, Keys))
                throw LabException.NotEmulated($"The filter key {key}");
        return filter;
    }

    /// <summary>
    /// Reports the logs and providers of a filter that the host lacks. Returns false if none is left.
    /// </summary>
    bool HasLogs(string host, Hashtable filter)
    {
        var providers = Logs(host, null).SelectMany(each => each.ProviderNames).ToList();
        foreach (object name in Items(filter["ProviderName"]).Where(name => !providers.Any(each => Like(each, name))))
            WriteError(
                Translate(
                    LabException.NotEmulated(
                        $"The event provider {name}",
                        "add it to the sources of a [[windows.log]] in the lab file"
                    ),
                    name
                )
            );
        return Logs(host, filter["LogName"]).Count > 0 && providers.Any(each => Like(each, filter["ProviderName"]));
    }

    static bool Matches(EventLogRecord record, Hashtable filter)
    {
        DateTime? Time(string key) =>
            filter[key] == null ? null : LanguagePrimitives.ConvertTo<DateTime>(filter[key]).ToUniversalTime();
        bool Number(string key, int value) =>
            filter[key] == null || Items(filter[key]).Any(each => LanguagePrimitives.ConvertTo<int>(each) == value);
        var created = record.TimeCreated.ToUniversalTime();
        return Like(record.LogName, filter["LogName"])
            && Like(record.ProviderName, filter["ProviderName"])
            && Number("Id", record.Id)
            && Number("Level", record.Level)
            && !(created < Time("StartTime"))
            && !(created > Time("EndTime"))
            && (filter[Query] is not Predicate<EventLogRecord> selects || selects(record));
    }
}

/// <summary>The XPath of event logs, which unlike XPath 1.0 can compare times and has the function timediff.</summary>
static class EventQuery
{
    const string Known =
        "Event|System|Provider|Name|EventID|Level|TimeCreated|SystemTime|timediff|EventRecordID|Channel|Computer|and|or|not";

    public static Predicate<EventLogRecord> Compile(string query)
    {
        if (
            Regex.Match(Regex.Replace(query, "'[^']*'|\"[^\"]*\"", ""), $@"\b(?!({Known})\b)[A-Za-z]\w*") is
            { Success: true } unknown
        )
            throw LabException.NotEmulated($"{unknown} in an XPath query");
        try
        {
            query = Regex.Replace(
                query,
                @"timediff\(\s*@SystemTime\s*\)",
                $"({Milliseconds(DateTime.UtcNow)} - @SystemTime)"
            );
            query = Regex.Replace(
                query,
                @"(@SystemTime\s*[<>=!]+\s*)['""]([^'""]*)['""]",
                time =>
                    time.Groups[1].Value
                    + Milliseconds(
                        DateTimeOffset.Parse(
                            time.Groups[2].Value,
                            null,
                            System.Globalization.DateTimeStyles.AssumeUniversal
                        )
                    )
            );
            var compiled = XPathExpression.Compile($"boolean({query})");
            bool Selects(XDocument document) => (bool)document.CreateNavigator().Evaluate(compiled);
            Selects(new XDocument()); // an unknown function fails only when it is evaluated
            return record => Selects(Document(record));
        }
        catch (Exception error) when (error is XPathException or FormatException)
        {
            throw new LabException(
                $"The specified query is invalid. {error.Message}",
                "InvalidQuery",
                ErrorCategory.InvalidArgument
            );
        }
    }

    static long Milliseconds(DateTimeOffset time) => time.ToUnixTimeMilliseconds();

    static XDocument Document(EventLogRecord record) =>
        new(
            new XElement(
                "Event",
                new XElement(
                    "System",
                    new XElement("Provider", new XAttribute("Name", record.ProviderName)),
                    new XElement("EventID", record.Id),
                    new XElement("Level", record.Level),
                    new XElement("TimeCreated", new XAttribute("SystemTime", Milliseconds(record.TimeCreated))),
                    new XElement("EventRecordID", record.RecordId),
                    new XElement("Channel", record.LogName),
                    new XElement("Computer", record.MachineName)
                )
            )
        );
}

partial class EventLogEntry
{
    public EventLogEntryType EntryType =>
        Read<int>("Level") switch
        {
            <= 2 => EventLogEntryType.Error,
            3 => EventLogEntryType.Warning,
            _ => EventLogEntryType.Information,
        };
}

partial class GetEventLogCommand
{
    protected override void Run() =>
        EachHost(host =>
        {
            if (List)
            {
                Gaps.Report("short-list", "Event logs");
                WriteObject(
                    Logs(host, null, classic: true).Select(log => LabObject.From<EventLog>(LabObject.Row(log))),
                    true
                );
                return;
            }
            if (Logs(host, LogName, classic: true).Count == 0)
                return;
            ReportMissingEvents(host, LogName, Source, InstanceId);
            if (Message != null)
                Gaps.Report("own-messages", LogName);
            var found = Fetch<EventLogEntry>("events", host)
                .FindAll(each =>
                    Like(LabObject.Field(each, "LogName"), LogName)
                    && Like(each.InstanceId, InstanceId)
                    && Like(each.Index, Index)
                    && Like(each.EntryType, EntryType)
                    && Like(each.Source, Source)
                    && Like(each.Message, Message)
                    && !(each.TimeGenerated.ToUniversalTime() <= After?.ToUniversalTime())
                    && !(each.TimeGenerated.ToUniversalTime() >= Before?.ToUniversalTime())
                );
            if (found.Count == 0 && (InstanceId ?? Index ?? EntryType ?? Source ?? (object)Message) != null)
                throw new LabException("No matches found", "GetEventLogNoEntriesFound", ErrorCategory.ObjectNotFound);
            WriteAs(found.Take(Newest ?? int.MaxValue), "System.Diagnostics.EventLogEntry");
        });
}

partial class NewEventLogCommand
{
    protected override void Run() =>
        EachHost(host =>
        {
            foreach (string source in Source)
                Windows.EventLog.CreateEventSource(source, LogName, host);
        });
}

partial class WriteEventLogCommand
{
    protected override void Run() =>
        EachHost(host =>
        {
            if (Logs(host, LogName, classic: true).FirstOrDefault() is not { } log)
                return;
            if (!log.ProviderNames.Contains(Source, StringComparer.OrdinalIgnoreCase))
                throw new LabException(
                    $"The source name \"{Source}\" does not exist on computer \"{host}\".",
                    "SourceDoesNotExist",
                    ErrorCategory.InvalidOperation
                );
            string level = EntryType is EventLogEntryType.Error or EventLogEntryType.Warning
                ? $"{EntryType}"
                : "Information";
            Post(
                $"windows/entries/event{ViewOn(host)}",
                "log",
                log.LogName,
                "source",
                Source,
                "id",
                EventId,
                "level",
                level,
                "message",
                Message
            );
        });
}
