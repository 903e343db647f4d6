// Remoting between nodes. Linux has no WS-Management client, so a session is a child PowerShell in server mode with the
// other node's environment. PowerShell's own code does the rest: $using:, streams, jobs and serialization.
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Management.Automation;
using System.Management.Automation.Internal;
using System.Management.Automation.Remoting;
using System.Management.Automation.Remoting.Client;
using System.Management.Automation.Runspaces;
using System.Reflection;
using System.Threading;
using Builtin = Microsoft.PowerShell.Commands;

namespace HvCluster;

[Cmdlet(
    "Invoke",
    "Command",
    DefaultParameterSetName = "InProcess",
    RemotingCapability = RemotingCapability.OwnedByCommand
)]
public class InvokeCommandCommand : Builtin.InvokeCommandCommand, IDisposable
{
    PSSession[] temporary = Array.Empty<PSSession>();
    bool nowhere;

    protected override void BeginProcessing()
    {
        NodeConnection.CheckParameters(this);
        if (ParameterSetName is "ComputerName" or "FilePathComputerName")
        {
            Session = temporary = NodeConnection.Open(this, ComputerName ?? new[] { "localhost" });
            typeof(Cmdlet)
                .GetMethod("SetParameterSetName", BindingFlags.NonPublic | BindingFlags.Instance)
                .Invoke(this, new object[] { ParameterSetName == "ComputerName" ? "Session" : "FilePathRunspace" });
            if (!AsJob)
                temporary.ToList().ForEach(session => NodeConnection.Unlist(this, session));
        }
        else if (Session != null)
            Session = Session
                .Where(session =>
                    session.Runspace.ConnectionInfo is not NodeConnection node || node.Reach(this) != null
                )
                .ToArray();
        nowhere = Session?.Length == 0;
        if (nowhere)
            return;
        if (FilePath == null)
            base.BeginProcessing();
        else
        {
            FilePath = GetUnresolvedProviderPathFromPSPath(FilePath);
            WindowsFileSystem.WithBuiltin(this, base.BeginProcessing);
        }
    }

    protected override void ProcessRecord()
    {
        if (!nowhere)
            base.ProcessRecord();
    }

    protected override void EndProcessing()
    {
        try
        {
            if (!nowhere)
                base.EndProcessing();
        }
        finally
        {
            if (!Stopping)
                Gaps.Relay(this);
        }
    }

    void IDisposable.Dispose()
    {
        Dispose();
        if (!AsJob)
            foreach (var session in temporary)
                session.Runspace.Dispose();
    }
}

[Cmdlet(
    "New",
    "PSSession",
    DefaultParameterSetName = "ComputerName",
    RemotingCapability = RemotingCapability.OwnedByCommand
)]
[OutputType(typeof(PSSession))]
public class NewPSSessionCommand : Builtin.NewPSSessionCommand
{
    int opened;

    protected override void ProcessRecord()
    {
        NodeConnection.CheckParameters(this);
        string[] computers =
            Session?.Select(session => session.ComputerName).ToArray() ?? ComputerName ?? ["localhost"];
        if (ParameterSetName is not ("ComputerName" or "Session"))
            base.ProcessRecord();
        else
            foreach (var session in NodeConnection.Open(this, computers))
            {
                if (opened < Name?.Length)
                    session.Name = Name[opened++];
                WriteObject(session);
            }
    }
}

partial class NewPSSessionOptionCommand
{
    protected override void Run()
    {
        var options = new PSSessionOption();
        foreach (var (name, value) in MyInvocation.BoundParameters)
        {
            if (typeof(PSSessionOption).GetProperty(name) is not { } property)
                continue;
            bool isTimeout = property.PropertyType == typeof(TimeSpan);
            property.SetValue(
                options,
                isTimeout
                    ? TimeSpan.FromMilliseconds((int)value)
                    : LanguagePrimitives.ConvertTo(value, property.PropertyType)
            );
        }
        WriteObject(options);
    }
}

sealed class NodeConnection : RunspaceConnectionInfo
{
    string node;

    public override string ComputerName { get; set; }
    public override PSCredential Credential { get; set; }
    public override AuthenticationMechanism AuthenticationMechanism { get; set; }
    public override string CertificateThumbprint { get; set; }

    public override RunspaceConnectionInfo Clone() => (NodeConnection)MemberwiseClone();

    public override BaseClientSessionTransportManager CreateClientSessionTransportManager(
        Guid instanceId,
        string sessionName,
        PSRemotingCryptoHelper cryptoHelper
    ) => new NodeTransport(node, instanceId, cryptoHelper);

    /// <summary>
    /// Refuses the kinds of session that a lab lacks, and records the parameters that a session ignores.
    /// </summary>
    public static void CheckParameters(PSCmdlet cmdlet)
    {
        foreach (var (parameter, value) in cmdlet.MyInvocation.BoundParameters)
        {
            if (value is SwitchParameter { IsPresent: false })
                continue;
            string what = $"{cmdlet.MyInvocation.MyCommand.Name} -{parameter}";
            string whyRefused = parameter switch
            {
                "VMName" or "VMId" => "a guest has no PowerShell",
                "ConnectionUri" => "use -ComputerName",
                "InDisconnectedSession" => "a session ends with its caller; use -AsJob",
                "RunAs32" => "there is no 32-bit PowerShell",
                _ => null,
            };
            if (whyRefused != null)
            {
                var error = LabException.NotEmulated(what, whyRefused);
                cmdlet.ThrowTerminatingError(new ErrorRecord(error, error.Id, error.Category, null));
            }
            else if (parameter is "Credential" or "CertificateThumbprint" or "Authentication")
                Gaps.Record(what, "a lab has no accounts");
            else if (parameter is "ConfigurationName" or "ApplicationName" or "Port" or "UseSSL")
                Gaps.Record(what, "a node has only the default endpoint");
        }
    }

    /// <summary>Opens a session to each computer that responds, and reports an error for each of the others.</summary>
    public static PSSession[] Open(PSCmdlet cmdlet, string[] computers)
    {
        var types = TypeTable.LoadDefaultTypeFiles();
        PlaceholderConverter.AddTo(types);
        var runspaces = new List<Runspace>();
        foreach (string name in computers)
        {
            var connection = new NodeConnection { ComputerName = name };
            if ((connection.node = connection.Reach(cmdlet)) != null)
                runspaces.Add(RunspaceFactory.CreateRunspace(connection, cmdlet.Host, types));
        }
        System
            .Threading.Tasks.Task.WhenAll(runspaces.Select(each => System.Threading.Tasks.Task.Run(each.Open)))
            .GetAwaiter()
            .GetResult();
        return runspaces.Select(each => PSSession.Create(each, "WinRM", cmdlet)).ToArray();
    }

    /// <summary>Removes a session from those that Get-PSSession lists.</summary>
    public static void Unlist(PSCmdlet cmdlet, PSSession session) =>
        (
            (RunspaceRepository)
                typeof(PSCmdlet)
                    .GetProperty("RunspaceRepository", BindingFlags.NonPublic | BindingFlags.Instance)
                    .GetValue(cmdlet)
        ).Remove(session);

    /// <summary>
    /// Returns the node that has this computer name. If it does not respond, reports an error and returns null.
    /// </summary>
    public string Reach(PSCmdlet cmdlet)
    {
        try
        {
            return Lab.Get("computers/" + Uri.EscapeDataString(node ?? Computer.Resolve(ComputerName)))
                .GetProperty("name")
                .GetString();
        }
        catch (LabException error)
        {
            var failure = new PSRemotingTransportException(
                $"Connecting to remote server {ComputerName} failed with the following "
                    + $"error message : WinRM cannot complete the operation. hvcluster: {error.Message}"
            );
            cmdlet.WriteError(
                new ErrorRecord(
                    failure,
                    "WinRMOperationTimeout,PSSessionStateBroken",
                    ErrorCategory.OpenError,
                    ComputerName
                )
            );
            return null;
        }
    }
}

sealed class NodeTransport : ClientSessionTransportManagerBase
{
    const string StartFolder = "Users/Administrator/Documents";

    readonly string node;
    RemoteProcess server;
    volatile bool closing;

    public NodeTransport(string node, Guid runspace, PSRemotingCryptoHelper crypto)
        : base(runspace, crypto) => this.node = node;

    public override void CreateAsync()
    {
        server = new RemoteProcess(node, StartInfo());
        SetMessageWriter(server.Input);
        new Thread(() =>
        {
            SendOneItem();
            while (server.Output.ReadLine() is string line)
                HandleDataReceived(line);
            SetMessageWriter(new BrokenPipe());
            if (!closing)
                RaiseErrorHandler(
                    new TransportErrorOccuredEventArgs(
                        new PSRemotingTransportException(server.WhyEnded),
                        TransportMethodEnum.ReceiveShellOutputEx
                    )
                );
        })
        {
            IsBackground = true,
        }.Start();
    }

    /// <summary>
    /// A dying process may still accept the request to close, and PowerShell would wait a minute for its reply.
    /// </summary>
    sealed class BrokenPipe : System.IO.StringWriter
    {
        public override void WriteLine(string packet) => throw new System.IO.IOException("The session has ended.");
    }

    public override void CloseAsync()
    {
        closing = true;
        base.CloseAsync();
    }

    protected override void CleanupConnection()
    {
        closing = true;
        server?.Kill();
    }

    protected override void Dispose(bool disposing)
    {
        base.Dispose(disposing);
        if (disposing)
            CleanupConnection();
    }

    ProcessStartInfo StartInfo()
    {
        string[] wrapper = (Environment.GetEnvironmentVariable("HVC_WRAPPER") ?? "").Split(
            '\n',
            StringSplitOptions.RemoveEmptyEntries
        );
        string[] command = wrapper
            .Concat(
                new[]
                {
                    Environment.ProcessPath,
                    "-NoLogo",
                    "-NoProfile",
                    "-s",
                    "-WorkingDirectory",
                    $"C:/{StartFolder}",
                }
            )
            .ToArray();
        var start = new ProcessStartInfo(command[0]) { RedirectStandardInput = true, RedirectStandardOutput = true };
        foreach (string argument in command[1..])
            start.ArgumentList.Add(argument);
        start.Environment[MissingProperty.CallerVariable] = "1";
        start.Environment[Gaps.Variable] = Gaps.Folder;
        string here = WindowsPath.Drive(Lab.Node),
            there = WindowsPath.Drive(node);
        foreach (var (name, value) in start.Environment.ToArray())
            if (name == "HVC_NODE" || name.Equals("ComputerName", StringComparison.OrdinalIgnoreCase))
                start.Environment[name] = node;
            else if (value == here || value.StartsWith(here + "/", StringComparison.Ordinal))
                start.Environment[name] = there + value[here.Length..];
        System.IO.Directory.CreateDirectory($"{there}/{StartFolder}");
        return start;
    }
}
