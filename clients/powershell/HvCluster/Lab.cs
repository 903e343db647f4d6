using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Net.Http;
using System.Security.Cryptography.X509Certificates;
using System.Text;
using System.Text.Json;
using System.Threading;

namespace HvCluster;

/// <summary>An error from the lab, or one that a cmdlet reports with a given error id.</summary>
public class LabException : Exception
{
    public LabException(string message, string id = null, ErrorCategory category = ErrorCategory.NotSpecified)
        : base(message)
    {
        Id = id;
        Category = category;
    }

    /// <summary>The first part of FullyQualifiedErrorId, or null to let the cmdlet choose it.</summary>
    public string Id { get; }
    public ErrorCategory Category { get; }

    /// <summary>The HTTP status, or 0 if the error did not come from the API.</summary>
    public int Status { get; init; }

    /// <summary>The API's problem document, if Status is not 0.</summary>
    public JsonElement Problem { get; init; }

    /// <summary>Records a gap, and returns its error.</summary>
    public static LabException NotEmulated(string what, string reason = null) =>
        new(Gaps.RecordError(what, reason), "NotEmulated", ErrorCategory.NotImplemented);
}

/// <summary>The HTTP API of the lab at $env:HVC_API. Paths are relative to that URL.</summary>
public static class Lab
{
    static readonly TimeSpan MaxAge = TimeSpan.FromSeconds(1);
    static readonly ConcurrentDictionary<string, Listing> Listings = new();
    static readonly Lazy<HttpMessageInvoker> Http = new(NewClient, LazyThreadSafetyMode.PublicationOnly);
    static readonly ManualResetEventSlim Connected = new();
    static int changes;

    /// <summary>The number of actions that this process has sent.</summary>
    public static int Changes => changes;

    /// <summary>The node that this session runs on.</summary>
    public static string Node => Environment.GetEnvironmentVariable("HVC_NODE");

    /// <summary>
    /// Sends a first request while PowerShell starts, because .NET needs 50 ms to load its HTTP and JSON code.
    /// </summary>
    internal static void ConnectInBackground() =>
        new Thread(() =>
        {
            try
            {
                List("computers");
            }
            catch (Exception) { } // the first cmdlet meets the same error, and reports it
            Connected.Set();
        })
        {
            IsBackground = true,
        }.Start();

    /// <summary>The reply to that request, or nothing if the API is silent.</summary>
    internal static List<JsonElement> Computers
    {
        get
        {
            Connected.Wait(TimeSpan.FromSeconds(30));
            Connected.Set();
            return Last("computers")?.Rows ?? [];
        }
    }

    /// <summary>
    /// Returns `path` with query parameters, given as name, value, name, value. Null values are left out.
    /// </summary>
    public static string Query(string path, params object[] pairs)
    {
        for (int i = 0; i < pairs.Length; i += 2)
            if (pairs[i + 1] != null)
                path +=
                    (path.Contains('?') ? "&" : "?") + pairs[i] + "=" + Uri.EscapeDataString(pairs[i + 1].ToString());
        return path;
    }

    /// <summary>Returns a request body from name, value, name, value. Null values are left out.</summary>
    public static Dictionary<string, object> Body(params object[] pairs)
    {
        var body = new Dictionary<string, object>();
        for (int i = 0; i < pairs.Length; i += 2)
            if (pairs[i + 1] != null)
                body[(string)pairs[i]] = pairs[i + 1];
        return body;
    }

    public static JsonElement Get(string path, CancellationToken cancel = default) =>
        JsonDocument.Parse(Send(HttpMethod.Get, path, null, cancel)).RootElement;

    public static string GetText(string path, CancellationToken cancel = default) =>
        new StreamReader(Send(HttpMethod.Get, path, null, cancel)).ReadToEnd();

    /// <summary>Fetches a reply of any size into a temporary file.</summary>
    public static Stream GetStream(string path, CancellationToken cancel = default) =>
        Send(HttpMethod.Get, path, null, cancel, TemporaryFile());

    public static JsonElement PostStream(string path, Stream body, CancellationToken cancel = default) =>
        Change(HttpMethod.Post, path, new StreamContent(body), cancel);

    /// <summary>Returns an empty file that is deleted when it is closed.</summary>
    public static Stream TemporaryFile() => File.Create(Path.GetTempFileName(), 1 << 16, FileOptions.DeleteOnClose);

    public static JsonElement Post(string path, object body, CancellationToken cancel = default) =>
        Change(HttpMethod.Post, path, body, cancel);

    public static JsonElement Patch(string path, object body, CancellationToken cancel = default) =>
        Change(HttpMethod.Patch, path, body, cancel);

    static JsonElement Change(HttpMethod method, string path, object body, CancellationToken cancel)
    {
        var content =
            body as HttpContent ?? new StringContent(JsonSerializer.Serialize(body), Encoding.UTF8, "application/json");
        try
        {
            return JsonDocument.Parse(Send(method, path, content, cancel)).RootElement;
        }
        finally
        {
            Interlocked.Increment(ref changes);
            OpenFiles.ReportUnavailable();
        }
    }

    /// <summary>Fetches a list, or a single object as a list of one.</summary>
    public static Listing List(string path, CancellationToken cancel = default)
    {
        int changesBefore = changes; // another thread may send an action while this one waits for the reply
        return Listings[path] = new Listing(Get(path, cancel), changesBefore);
    }

    /// <summary>Returns the last listing of `path` if it is still recent, and a new one otherwise.</summary>
    public static Listing Recent(string path, CancellationToken cancel = default) =>
        Listings.TryGetValue(path, out var last) && last.IsRecent ? last : List(path, cancel);

    /// <summary>Returns the last listing of `path`, however old, or null.</summary>
    internal static Listing Last(string path) => Listings.GetValueOrDefault(path);

    public sealed class Listing
    {
        readonly long fetchedAt = Environment.TickCount64;
        readonly int changesBefore;
        Dictionary<string, JsonElement> byName;

        internal Listing(JsonElement found, int changesBefore)
        {
            this.changesBefore = changesBefore;
            if (found.ValueKind != JsonValueKind.Array)
                Rows.Add(found);
            else
                foreach (var row in found.EnumerateArray())
                    Rows.Add(row);
        }

        public List<JsonElement> Rows { get; } = new();

        /// <summary>False once this process has sent an action to the lab.</summary>
        public bool IsUnchanged => changesBefore == changes;
        public bool IsRecent => IsUnchanged && Environment.TickCount64 - fetchedAt < MaxAge.TotalMilliseconds;

        public bool TryFind(string name, out JsonElement row)
        {
            if (byName == null)
            {
                var index = new Dictionary<string, JsonElement>(StringComparer.OrdinalIgnoreCase);
                foreach (var each in Rows)
                    index[each.GetProperty("Name").GetString()] = each;
                byName = index;
            }
            return byName.TryGetValue(name, out row);
        }
    }

    static Stream Send(
        HttpMethod method,
        string path,
        HttpContent body,
        CancellationToken cancel,
        Stream content = null
    )
    {
        string api = Environment.GetEnvironmentVariable("HVC_API"),
            token = Environment.GetEnvironmentVariable("HVC_TOKEN");
        if (string.IsNullOrEmpty(api))
            throw new LabException(
                "HVC_API is not set. Start PowerShell with `hvc pwsh`.",
                "NoLab",
                ErrorCategory.ConnectionError
            );
        using var request = new HttpRequestMessage(method, api.TrimEnd('/') + "/" + path);
        if (!string.IsNullOrEmpty(token))
            request.Headers.TryAddWithoutValidation("Authorization", "Bearer " + token);
        request.Headers.TryAddWithoutValidation("User-Agent", "hvcluster-powershell");
        request.Content = body;
        content ??= new MemoryStream();
        try
        {
            using var response = Http.Value.Send(request, cancel);
            response.Content.CopyTo(content, null, cancel);
            content.Position = 0;
            if (response.Headers.NonValidated.TryGetValues("Hvc-Differences", out var differences))
                foreach (var met in JsonDocument.Parse(differences.ToString()).RootElement.EnumerateArray())
                    Gaps.Report(met[0].GetString(), met[1].GetString());
            return response.IsSuccessStatusCode ? content : throw Refusal((int)response.StatusCode, content);
        }
        catch (Exception error) when (error is HttpRequestException or IOException)
        {
            cancel.ThrowIfCancellationRequested();
            throw new LabException(
                $"The lab's API at {api} does not reply: {error.Message}",
                "NoLab",
                ErrorCategory.ConnectionError
            );
        }
    }

    static HttpMessageInvoker NewClient()
    {
        var handler = new SocketsHttpHandler
        {
            UseProxy = false,
            UseCookies = false,
            AllowAutoRedirect = false,
            ActivityHeadersPropagator = null,
            // The server closes a connection that is idle for five seconds, so the client must give it up earlier.
            PooledConnectionIdleTimeout = TimeSpan.FromSeconds(2),
        };
        string ca = Environment.GetEnvironmentVariable("HVC_CA_FILE");
        if (!string.IsNullOrEmpty(ca))
            TrustOnly(handler, ca);
        return new HttpMessageInvoker(handler);
    }

    static void TrustOnly(SocketsHttpHandler handler, string caFile)
    {
        var policy = new X509ChainPolicy
        {
            TrustMode = X509ChainTrustMode.CustomRootTrust,
            RevocationMode = X509RevocationMode.NoCheck,
        };
        policy.CustomTrustStore.ImportFromPemFile(caFile);
        handler.SslOptions.CertificateChainPolicy = policy;
    }

    /// <summary>Whether the result of an action has a note of model/reply_codes.py.</summary>
    public static bool HasNote(JsonElement result, string note) =>
        result.GetProperty("notes").EnumerateArray().Any(each => each.ValueEquals(note));

    static LabException Refusal(int status, Stream content)
    {
        JsonElement problem;
        try
        {
            problem = JsonDocument.Parse(content).RootElement;
        }
        catch (JsonException)
        {
            return new LabException($"The lab's API replied with HTTP status {status}.", "LabError");
        }
        string Field(string name) =>
            problem.TryGetProperty(name, out var value) && value.ToString() != "" ? value.ToString() : null;
        var category = status switch
        {
            401 or 403 => ErrorCategory.PermissionDenied,
            404 => ErrorCategory.ObjectNotFound,
            422 => ErrorCategory.InvalidArgument,
            503 => ErrorCategory.ConnectionError,
            504 => ErrorCategory.OperationTimeout,
            _ => ErrorCategory.NotSpecified,
        };
        string remedy = Field("remedy") == null ? "" : $" ({Field("remedy")})";
        if (Field("windows") != null && problem.GetProperty("windows").GetProperty("id").GetString() == "NotEmulated")
            Gaps.RecordRefusal(Field("detail") + remedy);
        return new LabException(Field("detail") + remedy, null, category) { Status = status, Problem = problem };
    }
}
