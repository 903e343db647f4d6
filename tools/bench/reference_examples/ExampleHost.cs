// Runs the code of each line of standard input in one runspace, and replies with a line. See session.py for the fields.
using System;
using System.Collections.Generic;
using System.Collections.ObjectModel;
using System.Globalization;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Host;
using System.Management.Automation.Runspaces;
using System.Security;
using System.Text;
using System.Text.Json;

public sealed class ExampleHost : PSHost, IHostSupportsInteractiveSession
{
    readonly AgreeingUser user = new();

    public static void Serve()
    {
        var host = new ExampleHost();
        host.Runspace = RunspaceFactory.CreateRunspace(host, InitialSessionState.CreateDefault2());
        host.Runspace.ThreadOptions = PSThreadOptions.ReuseThread;
        host.Runspace.Open();
        while (Console.ReadLine() is string line)
            Console.WriteLine("reply " + JsonSerializer.Serialize(host.Run(JsonDocument.Parse(line).RootElement)));
    }

    object Run(JsonElement request)
    {
        using var shell = PowerShell.Create(Runspace);
        var output = new PSDataCollection<PSObject>();
        var errors = new List<string>();
        user.Screen.Clear();
        bool stopped = false;
        try
        {
            var running = shell
                .AddScript(request.GetProperty("code").GetString())
                .BeginInvoke<PSObject, PSObject>(null, output);
            stopped = !running.AsyncWaitHandle.WaitOne(
                TimeSpan.FromSeconds(request.GetProperty("limit_s").GetDouble())
            );
            if (stopped)
                shell.Stop();
            else
                shell.EndInvoke(running);
        }
        catch (Exception error)
        {
            errors.Add(error.Message);
        }
        errors.InsertRange(0, shell.Streams.Error.Select(error => error.ToString()));
        Runspace.SessionStateProxy.SetVariable("LastOutput", output.ToArray());
        Runspace.SessionStateProxy.SetVariable("LastScreen", user.Screen.ToString());
        var strings = output.Select(item => item?.BaseObject).OfType<string>();
        return new
        {
            strings,
            errors,
            stopped,
            gaps = TakeGaps(),
        };
    }

    /// <summary>Returns and removes what the session would list in its closing warning.</summary>
    static List<string> TakeGaps()
    {
        var gaps = new List<string>();
        string folder = Environment.GetEnvironmentVariable("HVC_GAPS");
        if (!Directory.Exists(folder))
            return gaps;
        foreach (string file in Directory.GetFiles(folder))
        {
            gaps.AddRange(File.ReadLines(file));
            File.Delete(file);
        }
        return gaps;
    }

    public Runspace Runspace { get; private set; }
    public bool IsRunspacePushed => false;

    public void PushRunspace(Runspace remote) => user.WriteLine($"entered {remote.ConnectionInfo.ComputerName}");

    public void PopRunspace() { }

    public override string Name => nameof(ExampleHost);
    public override Version Version => new(1, 0);
    public override Guid InstanceId { get; } = Guid.NewGuid();
    public override PSHostUserInterface UI => user;
    public override CultureInfo CurrentCulture => CultureInfo.CurrentCulture;
    public override CultureInfo CurrentUICulture => CultureInfo.CurrentUICulture;

    public override void SetShouldExit(int code) => throw new NotSupportedException();

    public override void EnterNestedPrompt() => throw new NotSupportedException();

    public override void ExitNestedPrompt() => throw new NotSupportedException();

    public override void NotifyBeginApplication() { }

    public override void NotifyEndApplication() { }
}

/// <summary>Confirms every prompt and gives a password when asked, but supplies no missing parameter.</summary>
sealed class AgreeingUser : PSHostUserInterface
{
    public readonly StringBuilder Screen = new();

    public override int PromptForChoice(
        string caption,
        string message,
        Collection<ChoiceDescription> choices,
        int preset
    )
    {
        WriteLine($"PROMPT: {message}");
        return 0;
    }

    public override Dictionary<string, PSObject> Prompt(
        string caption,
        string message,
        Collection<FieldDescription> fields
    ) => throw new NotSupportedException($"PowerShell asked for {fields[0].Name}.");

    public override PSCredential PromptForCredential(string caption, string message, string name, string target) =>
        new(string.IsNullOrEmpty(name) ? "operator" : name, ReadLineAsSecureString());

    public override PSCredential PromptForCredential(
        string caption,
        string message,
        string name,
        string target,
        PSCredentialTypes types,
        PSCredentialUIOptions options
    ) => PromptForCredential(caption, message, name, target);

    public override SecureString ReadLineAsSecureString() =>
        new System.Net.NetworkCredential("", "password").SecurePassword;

    public override string ReadLine() => throw new NotSupportedException();

    public override PSHostRawUserInterface RawUI => null;

    public override void Write(string text)
    {
        lock (Screen)
            Screen.Append(text);
    }

    public override void Write(ConsoleColor foreground, ConsoleColor background, string text) => Write(text);

    public override void WriteLine(string text) => Write(text + "\n");

    public override void WriteErrorLine(string text) => WriteLine($"ERROR: {text}");

    public override void WriteWarningLine(string text) => WriteLine($"WARNING: {text}");

    public override void WriteVerboseLine(string text) => WriteLine($"VERBOSE: {text}");

    public override void WriteDebugLine(string text) => WriteLine($"DEBUG: {text}");

    public override void WriteProgress(long source, ProgressRecord record) { }
}
