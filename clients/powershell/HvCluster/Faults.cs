using System;
using System.Management.Automation;

namespace HvCluster;

/// <summary>
/// The base of the commands for tests. Their errors are terminating, or a test would pass without its fault.
/// </summary>
public abstract class FaultCmdlet : LabCmdlet
{
    protected const double DefaultTimeoutSeconds = 60;

    protected void Act(string action, params object[] body)
    {
        try
        {
            WriteVerbose(Post(action, body).GetProperty("message").GetString());
        }
        catch (LabException error)
        {
            ThrowTerminatingError(Translate(error, null));
        }
    }
}

partial class StopHvcProcessCommand
{
    protected override void Run() => Array.ForEach(Name, name => Act("kill", "name", name));
}

partial class StartHvcProcessCommand
{
    protected override void Run() => Array.ForEach(Name, name => Act("start", "name", name));
}

partial class SuspendHvcProcessCommand
{
    protected override void Run() => Array.ForEach(Name, name => Act("freeze", "name", name));
}

partial class ResumeHvcProcessCommand
{
    protected override void Run() => Array.ForEach(Name, name => Act("thaw", "name", name));
}

partial class DisconnectHvcLinkCommand
{
    protected override void Run() => Act("cut", "name", Name, "links", Link);
}

partial class ConnectHvcLinkCommand
{
    protected override void Run() => Act("heal", "name", Name, "links", Link);
}

partial class InvokeHvcVMFaultCommand
{
    protected override void Run() => Act("break-vm", "vm", Name, "fault", Fault);
}

partial class ResetHvcLabCommand
{
    protected override void Run() => Act("reset", "timeout_s", TimeoutSeconds ?? DefaultTimeoutSeconds);
}

partial class WaitHvcConditionCommand
{
    string lastError;

    bool Holds()
    {
        lastError = "";
        try
        {
            return LanguagePrimitives.IsTrue(
                Condition.InvokeWithContext(null, new() { new("ErrorActionPreference", ActionPreference.Stop) })
            );
        }
        catch (RuntimeException error) when (error is not PipelineStoppedException)
        {
            lastError = $" The last error was: {error.Message}";
            return false;
        }
    }

    protected override void Run()
    {
        double seconds = TimeoutSeconds ?? DefaultTimeoutSeconds;
        if (WaitUntil(Holds, seconds))
            return;
        string message = $"Timed out after {seconds} s waiting for {{{Condition}}}.{lastError}";
        ThrowTerminatingError(Translate(new LabException(message, null, ErrorCategory.OperationTimeout), null));
    }
}
