using System;
using System.Collections;
using System.Collections.Generic;
using System.Collections.ObjectModel;
using System.IO;
using System.Management.Automation;
using System.Management.Automation.Provider;
using System.Management.Automation.Runspaces;
using System.Reflection;
using Entry = System.Tuple<
    System.Management.Automation.Runspaces.SessionStateCmdletEntry,
    System.Collections.Generic.List<System.Management.Automation.Runspaces.SessionStateAliasEntry>
>;

namespace HvCluster;

/// <summary>
/// Makes every runspace of this process look like one on a Windows node.
///
/// PowerShell has no public way to replace a built-in cmdlet under all of its names. It does keep a table of the
/// cmdlets of each assembly, from which it fills every runspace and module, so this class edits that table. If the
/// table is not as expected, the process exits: the real Restart-Computer must never be left in place.
/// </summary>
static class NodeSession
{
    const BindingFlags Internal = BindingFlags.NonPublic | BindingFlags.Static | BindingFlags.Instance;
    const string Management = "Microsoft.PowerShell.Commands.Management",
        Utility = "Microsoft.PowerShell.Commands.Utility";

    // PowerShell leaves these out on Linux, where they would hide programs.
    const string WindowsAliases =
        "ac=Add-Content cat=Get-Content compare=Compare-Object cp=Copy-Item cpp=Copy-ItemProperty "
        + "diff=Compare-Object kill=Stop-Process ls=Get-ChildItem man=help mount=New-PSDrive mv=Move-Item ps=Get-Process "
        + "rm=Remove-Item rmdir=Remove-Item sleep=Start-Sleep sort=Sort-Object start=Start-Process tee=Tee-Object "
        + @"write=Write-Output mkdir=HvCluster\mkdir";

    static readonly Assembly Engine = typeof(PSObject).Assembly;
    static Type Helpers => Engine.GetType("System.Management.Automation.Runspaces.PSSnapInHelpers", true);

    public static void Prepare()
    {
        AppDomain.CurrentDomain.AssemblyLoad += (_, loaded) =>
        {
            if (loaded.LoadedAssembly.FullName.StartsWith(Management + ",", StringComparison.Ordinal))
                OrExit(() => PrepareManagement(loaded.LoadedAssembly));
            else if (loaded.LoadedAssembly.FullName.StartsWith(Utility + ",", StringComparison.Ordinal))
                OrExit(() => PrepareUtility(loaded.LoadedAssembly));
        };
        RemoteProcess.LeadProcessGroup();
        PathArguments.WatchTheRest();
        Gaps.Start();
        ReportExitCode();
        Lab.ConnectInBackground();
        OrExit(PrepareEngine);
    }

    /// <summary>
    /// Gives all 32 bits of the exit code to a parent that asks for them; see frontends/winrm/cmd/exit_code.py.
    /// </summary>
    static void ReportExitCode()
    {
        if (!int.TryParse(Environment.GetEnvironmentVariable("HVC_EXIT_CODE_FD"), out int descriptor))
            return;
        Environment.SetEnvironmentVariable("HVC_EXIT_CODE_FD", null);
        AppDomain.CurrentDomain.ProcessExit += (_, _) =>
            RandomAccess.Write(
                new(descriptor, ownsHandle: false),
                System.Text.Encoding.ASCII.GetBytes($"{Environment.ExitCode}"),
                0
            );
    }

    static void OrExit(Action prepare)
    {
        try
        {
            prepare();
        }
        catch (Exception error)
        {
            Console.Error.WriteLine(
                $"hvc: cannot prepare this version of PowerShell as a node; 7.6 is known to work: {error}"
            );
            Environment.Exit(1);
        }
    }

    static void PrepareEngine()
    {
        InitialSessionState.CreateDefault2(); // fills the tables
        var cmdlets = (Dictionary<string, Entry>)Table("s_cmdletCache")[Engine];
        var aliases = new List<SessionStateAliasEntry>();
        foreach (string alias in WindowsAliases.Split(' '))
            aliases.Add(new SessionStateAliasEntry(alias.Split('=')[0], alias.Split('=')[1]));
        cmdlets["Get-Command"] = new Entry(cmdlets["Get-Command"].Item1, aliases);
        Replace(cmdlets, "Invoke-Command", typeof(InvokeCommandCommand));
        Replace(cmdlets, "New-PSSession", typeof(NewPSSessionCommand));
        Replace(cmdlets, "New-PSSessionOption", typeof(NewPSSessionOptionCommand));
        Replace(cmdlets, "Start-Job", typeof(StartJobCommand));
        AddTypeName("Environment", typeof(Windows.Environment));
        AddTypeName("Net.Dns", typeof(Windows.Dns));
        AddTypeName("Net.NetworkInformation.IPGlobalProperties", typeof(Windows.IPGlobalProperties));
        AddTypeName("Management.ManagementDateTimeConverter", typeof(Windows.ManagementDateTimeConverter));
        AddTypeName("Security.Principal.WindowsIdentity", typeof(Windows.WindowsIdentity));
        AddTypeName("Security.Principal.WindowsPrincipal", typeof(Windows.WindowsPrincipal));
        AddTypeName("IO.DriveInfo", typeof(Windows.DriveInfo));
        AddTypeName("Diagnostics.EventLog", typeof(Windows.EventLog));
        // Ansible compiles its modules against the assembly of this type, which must therefore be the real one.
        PSObject
            .AsPSObject(typeof(Windows.EventLog))
            .Properties.Add(new PSNoteProperty("Assembly", Assembly.Load("System.Diagnostics.EventLog")));
        AddTypeName("Microsoft.Win32.Registry", typeof(Windows.Registry));
        AddTypeName("Microsoft.Win32.RegistryKey", typeof(Windows.RegistryKey));
        AddTypeName("IO.File", typeof(WindowsIO.File));
        AddTypeName("IO.Directory", typeof(WindowsIO.Directory));
        AddTypeName("IO.Path", typeof(WindowsIO.Path));
        AddTypeName("IO.Compression.ZipFile", typeof(WindowsIO.ZipFile));
        AddTypeName("IO.Compression.ZipFileExtensions", typeof(WindowsIO.ZipFileExtensions));
        PathArguments.Translate(Assembly.Load("Microsoft.PowerShell.ConsoleHost"));
        var providers = (Dictionary<string, SessionStateProviderEntry>)Table("s_providerCache")[Engine];
        providers["Registry"] = new SessionStateProviderEntry("Registry", typeof(Windows.RegistryProvider), null);
        providers["HvCluster"] = new SessionStateProviderEntry("HvCluster", typeof(SystemDriveProvider), null);
        typeof(SessionStateProviderEntry)
            .GetField("<ImplementingType>k__BackingField", Internal)
            .SetValue(providers["FileSystem"], typeof(WindowsFileSystem));
    }

    /// <summary>
    /// Makes [name] and [System.name] mean `type`. Only built-in accelerators take precedence over real types.
    /// </summary>
    static void AddTypeName(string name, Type type)
    {
        var accelerators =
            (Dictionary<string, Type>)
                Engine
                    .GetType("System.Management.Automation.TypeAccelerators", true)
                    .GetField("builtinTypeAccelerators", Internal)
                    .GetValue(null);
        accelerators[name] = accelerators["System." + name] = type;
    }

    static Dictionary<string, Entry> CmdletsOf(Assembly assembly)
    {
        Helpers
            .GetMethod("AnalyzePSSnapInAssembly", Internal)
            .Invoke(null, new object[] { assembly, assembly.Location, null, null, null, null, null, null });
        return (Dictionary<string, Entry>)Table("s_cmdletCache")[assembly];
    }

    static void PrepareUtility(Assembly assembly)
    {
        Replace(CmdletsOf(assembly), "Get-Uptime", typeof(GetUptimeCommand));
        PathArguments.Translate(assembly);
    }

    static void PrepareManagement(Assembly assembly)
    {
        var cmdlets = CmdletsOf(assembly);
        PathArguments.Translate(assembly);
        Replace(cmdlets, "Get-Process", typeof(GetProcessCommand));
        Replace(cmdlets, "Get-PSDrive", typeof(GetPSDriveCommand));
        Replace(cmdlets, "Restart-Computer", typeof(RestartComputerCommand));
        Replace(cmdlets, "Split-Path", typeof(SplitPathCommand));
        Replace(cmdlets, "Stop-Computer", typeof(StopComputerCommand));
        Replace(cmdlets, "Test-Connection", typeof(TestConnectionCommand));
        // A script can still create the original classes. They run the program that this field names.
        assembly
            .GetType("Microsoft.PowerShell.Commands.CommandLineCmdletBase")
            ?.GetField("shutdownPath", Internal)
            ?.SetValue(null, Path.Combine(Path.GetDirectoryName(typeof(Lab).Assembly.Location), "../../bin/shutdown"));
    }

    static IDictionary Table(string field)
    {
        object lazy = Helpers.GetField(field, Internal).GetValue(null);
        return (IDictionary)lazy.GetType().GetProperty("Value").GetValue(lazy);
    }

    static void Replace(Dictionary<string, Entry> cmdlets, string name, Type replacement) =>
        cmdlets[name] = new Entry(
            new SessionStateCmdletEntry(name, replacement, cmdlets[name].Item1.HelpFileName),
            cmdlets[name].Item2
        );
}

/// <summary>Adds the node's drives to each runspace that opens, and lets scripts resize its console.</summary>
[CmdletProvider("HvCluster", ProviderCapabilities.None)]
sealed class SystemDriveProvider : DriveCmdletProvider
{
    static readonly string[] Folders =
    {
        "Windows/Temp",
        "Temp",
        "ProgramData",
        "Program Files",
        "Users/Administrator/AppData/Local",
        "Users/Administrator/AppData/Roaming",
    };

    protected override Collection<PSDriveInfo> InitializeDefaultDrives()
    {
        ResizableConsole.Install(Host);
        SessionState.InvokeCommand.PostCommandLookupAction = MissingNames.AfterLookup;
        // The runspace gets its type data after its drives.
        SessionState.InvokeCommand.PostCommandLookupAction += (_, _) =>
            FileObjects.AddTo(Gaps.Hidden(Runspace.DefaultRunspace, "ExecutionContext"));
        var session = SessionState;
        SessionState.InvokeCommand.PostCommandLookupAction += (_, _) => RoleFiles.BeforeCommand(session);
        string root = Environment.GetEnvironmentVariable("HVC_DRIVE");
        if (root != null)
        {
            foreach (string folder in Folders)
                Directory.CreateDirectory(Path.Combine(root, folder));
            int processors = FileSystems.Known(Lab.Node)?.GetProperty("processors").GetInt32() ?? 0;
            Environment.SetEnvironmentVariable("NUMBER_OF_PROCESSORS", processors == 0 ? null : $"{processors}");
            foreach (string letter in FileSystems.OwnLetters)
                SessionState.Drive.New(
                    new PSDriveInfo(
                        letter,
                        SessionState.Provider.GetOne("FileSystem"),
                        WindowsPath.Drive(Lab.Node, letter),
                        "",
                        null
                    ),
                    "global"
                );
        }
        return new Collection<PSDriveInfo>();
    }
}
