using System;
using System.Collections.Generic;
using System.Management.Automation;
using System.Text.Json;
using System.Threading;

namespace HvCluster;

/// <summary>The base of all cmdlets. A subclass implements Run, which is called for each pipeline input.</summary>
public abstract class LabCmdlet : PSCmdlet
{
    readonly CancellationTokenSource stopping = new();
    readonly Dictionary<string, (Lab.Listing Listing, object Objects)> fetched = new();

    protected abstract void Run();

    /// <summary>The query string that selects whose view of the lab this cmdlet reads.</summary>
    protected virtual string View => Lab.Query("", "as_node", Lab.Node);

    /// <summary>
    /// Returns why a parameter is refused, which may be "", or null if it is not. Generated from the table.
    /// </summary>
    protected virtual string WhyNotEmulated(string parameter) => null;

    /// <summary>
    /// Returns why a parameter is accepted without having its effect, or null. Generated from the table.
    /// </summary>
    protected virtual string WhyIgnored(string parameter) => null;

    /// <summary>
    /// The parameters that name the machine or cluster on which the cmdlet runs. Generated from the table.
    /// </summary>
    protected virtual string[] MachineParameters => Array.Empty<string>();

    /// <summary>The API path whose error this cmdlet reports for a machine that does not exist.</summary>
    protected virtual string MachineProbe => "windows/vm-host";

    /// <summary>The machines that were reported as unknown for the current input.</summary>
    protected readonly HashSet<string> UnknownMachines = new();

    /// <summary>
    /// Returns the record for an error. A module overrides this to use its own exception type and ids.
    /// </summary>
    protected virtual ErrorRecord Translate(LabException error, object target) =>
        new(error, error.Id ?? error.Category.ToString(), error.Category, target);

    protected CancellationToken Cancel => stopping.Token;

    protected override void StopProcessing() => stopping.Cancel();

    protected override void ProcessRecord()
    {
        foreach (var (name, value) in MyInvocation.BoundParameters)
            if (value is SwitchParameter { IsPresent: false })
                continue;
            else if (WhyNotEmulated(name) is string reason)
                ThrowTerminatingError(
                    Translate(
                        LabException.NotEmulated(
                            $"{MyInvocation.MyCommand.Name} -{name}",
                            reason == "" ? null : reason
                        ),
                        null
                    )
                );
            else if (WhyIgnored(name) is string why)
                Gaps.Record($"{MyInvocation.MyCommand.Name} -{name}", why);
        if (RemoteProcess.HasOutlivedNode)
            Gaps.Report("script-outlives-node", Lab.Node);
        if (HasKnownMachine())
            Try(null, Run);
    }

    /// <summary>
    /// Reports each machine that the parameters name and the lab does not have. Returns false if none is left.
    /// </summary>
    bool HasKnownMachine()
    {
        UnknownMachines.Clear();
        foreach (string parameter in MachineParameters)
            if (
                MyInvocation.BoundParameters.TryGetValue(parameter, out object given)
                && !AnyIsKnown(Computer.Names(given))
            )
                return false;
        return true;
    }

    bool AnyIsKnown(List<string> names)
    {
        foreach (string name in names)
            if (!Computer.IsKnown(name) && UnknownMachines.Add(name))
                Try(
                    name,
                    () =>
                    {
                        Get(Lab.Query(MachineProbe, "as_node", name));
                        UnknownMachines.Remove(name); // an address
                    }
                );
        return names.Count == 0 || !UnknownMachines.IsSupersetOf(names);
    }

    /// <summary>Runs `work`, and reports a LabException as a non-terminating error about `target`.</summary>
    protected void Try(object target, Action work)
    {
        try
        {
            work();
        }
        catch (LabException error)
        {
            WriteError(Translate(error, target));
        }
        catch (OperationCanceledException) when (Stopping)
        {
            throw new PipelineStoppedException();
        }
    }

    // These hide the methods of Cmdlet, so that every prompt passes through Ask.
    public new bool ShouldProcess(string target) => Ask(() => base.ShouldProcess(target), "-Confirm:$false");

    public new bool ShouldProcess(string target, string action) =>
        Ask(() => base.ShouldProcess(target, action), "-Confirm:$false");

    public new bool ShouldContinue(string query, string caption) =>
        Ask(() => base.ShouldContinue(query, caption), "-Force");

    /// <summary>
    /// Returns the answer to a prompt. If nobody can answer, ends the cmdlet with an error that names `parameter`.
    /// </summary>
    bool Ask(Func<bool> prompt, string parameter)
    {
        try
        {
            return prompt();
        }
        catch (Exception error) when (error is NullReferenceException or PSInvalidOperationException)
        {
            // The console host throws the first at the end of its input, and the second with -NonInteractive.
            string text =
                $"{MyInvocation.MyCommand.Name} asks for confirmation, but the session is NonInteractive or has no terminal. Add {parameter}.";
            ThrowTerminatingError(
                new(
                    new PSInvalidOperationException(text, error),
                    "ConfirmationRequired",
                    ErrorCategory.InvalidOperation,
                    null
                )
            );
            return false;
        }
    }

    protected bool Has(string parameter) => MyInvocation.BoundParameters.ContainsKey(parameter);

    protected JsonElement Get(string path) => Lab.Get(path, Cancel);

    /// <summary>Runs an action of the API. The body is given as name, value, name, value.</summary>
    protected JsonElement Post(string path, params object[] body)
    {
        var result = Lab.Post(path, Lab.Body(body), Cancel);
        if (result.ValueKind == JsonValueKind.Object && result.TryGetProperty("warning", out var warning))
            foreach (string line in warning.ToString().Split('\n', StringSplitOptions.RemoveEmptyEntries))
                WriteWarning(line);
        return result;
    }

    /// <summary>
    /// Lists the objects of a type. All inputs of a pipeline share one request, until an action is sent.
    /// </summary>
    protected List<T> All<T>(string view = null)
        where T : LabObject, new()
    {
        view ??= View;
        string path = LabObject.PathOf<T>(view);
        if (!fetched.TryGetValue(path, out var last) || !last.Listing.IsUnchanged)
        {
            var listing = Lab.List(path, Cancel);
            fetched[path] = last = (listing, LabObject.From<T>(listing, view));
        }
        return (List<T>)last.Objects;
    }

    /// <summary>Returns the objects that match `names`, or all for null. A name without wildcards must match.</summary>
    protected List<T> Match<T>(
        List<T> objects,
        System.Collections.IEnumerable names,
        Func<string, LabException> notFound
    )
    {
        if (names == null)
            return objects;
        var found = new List<T>();
        foreach (string name in names)
        {
            var pattern = WildcardPattern.Get(name, WildcardOptions.IgnoreCase);
            var matches = objects.FindAll(each =>
                name.Equals(each.ToString(), StringComparison.OrdinalIgnoreCase) || pattern.IsMatch(each.ToString())
            );
            if (matches.Count == 0 && !WildcardPattern.ContainsWildcardCharacters(name))
                WriteError(Translate(notFound(name), name));
            found.AddRange(matches);
        }
        return found;
    }

    /// <summary>Polls until `done` returns true. Returns false after `seconds`; null means no limit.</summary>
    protected bool WaitUntil(Func<bool> done, double? seconds = null)
    {
        long start = Environment.TickCount64;
        while (!done())
        {
            if (Environment.TickCount64 - start >= seconds * 1000)
                return false;
            Cancel.WaitHandle.WaitOne(100);
            Cancel.ThrowIfCancellationRequested();
        }
        return true;
    }
}

/// <summary>
/// A command of Windows Server that hvcluster does not emulate. It has its real signature, and fails.
/// </summary>
/// <remarks>
/// -ErrorAction can silence a Get command, as scripts do to test for a feature, but not a command that acts.
/// </remarks>
public abstract class NotEmulatedCmdlet : PSCmdlet
{
    protected abstract string WhyNotEmulated { get; }

    protected override void BeginProcessing()
    {
        var error = LabException.NotEmulated(MyInvocation.MyCommand.Name, WhyNotEmulated);
        var record = new ErrorRecord(error, error.Id, error.Category, null);
        if (MyInvocation.MyCommand.Name.StartsWith("Get-") && MyInvocation.BoundParameters.ContainsKey("ErrorAction"))
            WriteError(record);
        else
            ThrowTerminatingError(record);
    }
}
