using System;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;
using HvCluster;

namespace Microsoft.Management.Infrastructure.CimCmdlets;

/// <summary>The result of New-CimSessionOption. As in Windows, its class gives the protocol.</summary>
public abstract record CimSessionOptions;

public sealed record DComSessionOptions : CimSessionOptions;

public sealed record WSManSessionOptions(bool UseSsl, bool CertCACheck, bool CertCNCheck) : CimSessionOptions;

public abstract class CimCmdlet : HostCmdlet
{
    protected static string Select(string query, string className, string[] properties, string filter) =>
        query
        ?? $"SELECT {string.Join(", ", properties ?? new[] { "*" })} FROM "
            + (
                className
                ?? throw new LabException(
                    "Specify a class or a query.",
                    "InvalidArgument",
                    ErrorCategory.InvalidArgument
                )
            )
            + (string.IsNullOrEmpty(filter) ? "" : $" WHERE {filter}");

    protected List<CimSession> Sessions(CimSession[] given, string[] computers, string[] names, uint[] ids)
    {
        lock (CimSession.Open)
            return CimSession.Open.FindAll(each =>
                Like(each.ComputerName, computers)
                && Like(each.Name, names)
                && Like(each.Id, ids)
                && (given == null || given.Contains(each))
            );
    }
}

partial class GetCimInstanceCommand
{
    protected override void Run()
    {
        if (!Like("WQL", QueryDialect))
            throw LabException.NotEmulated($"The query dialect {QueryDialect}");
        void Write(string host) =>
            WriteObject(Instances.Query(host, Namespace, Select(Query, ClassName, Property, Filter), wmi: false), true);
        if (InputObject == null)
            EachHost(Write);
        else if (InputObject.BaseObject is CimSession session)
            Write(Computer.Resolve(session.ComputerName));
        else
        {
            var origin = Instances.Origin(InputObject);
            string filter = $"__RELPATH = '{origin.Path.Replace(@"\", @"\\").Replace("'", @"\'")}'";
            WriteObject(
                Instances.Query(
                    origin.ServerName,
                    origin.Namespace,
                    Select(null, origin.ClassName, null, filter),
                    wmi: false
                ),
                true
            );
        }
    }
}

partial class GetCimAssociatedInstanceCommand
{
    protected override void Run() =>
        WriteObject(Instances.Associated(InputObject, ResultClassName, Association, wmi: false), true);
}

partial class InvokeCimMethodCommand
{
    protected override void Run()
    {
        if (InputObject != null)
            Call(InputObject);
        else
            EachHost(host =>
                Instances.Query(host, Namespace, Select(Query, null, null, null), wmi: false).ToList().ForEach(Call)
            );
    }

    void Call(PSObject instance)
    {
        if (ShouldProcess(Instances.Origin(instance).Path, $"Invoke-CimMethod: {MethodName}"))
            WriteObject(Instances.Call(instance, MethodName, Arguments, wmi: false));
    }
}

partial class NewCimSessionCommand
{
    static uint lastId;

    protected override void Run()
    {
        bool isDcom = SessionOption == null ? ComputerName == null : Items(SessionOption).First() is DComSessionOptions;
        foreach (string name in ComputerName ?? new[] { "localhost" })
            Try(
                name,
                () =>
                {
                    if (!SkipTestConnection)
                        Get($"windows/services{ViewOn(Computer.Resolve(name))}");
                    uint id = System.Threading.Interlocked.Increment(ref lastId);
                    var session = new CimSession(
                        id,
                        Name ?? $"CimSession{id}",
                        Guid.NewGuid(),
                        name,
                        isDcom ? "DCOM" : "WSMAN"
                    );
                    lock (CimSession.Open)
                        CimSession.Open.Add(session);
                    WriteObject(session);
                }
            );
    }
}

partial class NewCimSessionOptionCommand
{
    protected override void Run() =>
        WriteObject(
            Like(Protocol, "Dcom")
                ? new DComSessionOptions()
                : new WSManSessionOptions(UseSsl, !SkipCACheck, !SkipCNCheck)
        );
}

partial class GetCimSessionCommand
{
    protected override void Run() => WriteObject(Sessions(null, ComputerName, Name, Id), true);
}

partial class RemoveCimSessionCommand
{
    protected override void Run()
    {
        if ((CimSession ?? ComputerName ?? Name ?? (object)Id) == null)
            throw new LabException("Specify the sessions to close.", "InvalidArgument", ErrorCategory.InvalidArgument);
        foreach (
            var session in Sessions(CimSession, ComputerName, Name, Id).Where(each => ShouldProcess(each.ToString()))
        )
            session.Close();
    }
}

partial class GetWmiObjectCommand
{
    protected override string ErrorId(uint code) => code > 0xFFFF ? "GetWMIManagementException" : "GetWMICOMException";

    protected override void Run() =>
        EachHost(host =>
            WriteObject(Instances.Query(host, Namespace, Select(Query, Class, Property, Filter), wmi: true), true)
        );
}

partial class GetComputerInfoCommand
{
    // Each entry is NAME, or NAME=SOURCE if the CIM property is not the name without its prefix.
    const string OfSystem =
        "CsCaption CsDNSHostName CsDomain CsManufacturer CsModel CsName CsNumberOfLogicalProcessors "
        + "CsNumberOfProcessors CsPartOfDomain CsTotalPhysicalMemory CsSystemType CsWorkgroup HyperVisorPresent=HypervisorPresent";
    const string OfBios =
        "BiosManufacturer=Manufacturer BiosName=Name BiosSerialNumber=SerialNumber BiosSeralNumber=SerialNumber "
        + "BiosSMBIOSBIOSVersion=SMBIOSBIOSVersion BiosVersion=Version BiosReleaseDate=ReleaseDate";
    const string OfRegistry =
        "WindowsProductName=ProductName WindowsCurrentVersion=CurrentVersion WindowsEditionId=EditionID "
        + "WindowsInstallationType=InstallationType";
    const string OfWindows =
        "OsName=Caption OsVersion OsBuildNumber OsSystemDirectory OsSystemDrive OsWindowsDirectory "
        + "OsLocalDateTime OsLastBootUpTime OsTotalVisibleMemorySize OsFreePhysicalMemory OsInstallDate OsManufacturer "
        + "OsArchitecture=OSArchitecture OsTotalVirtualMemorySize OsFreeVirtualMemory OsSerialNumber OsStatus";
    const string Missing =
        "CsDomainRole CsNetworkAdapters CsProcessors CsPhysicallyInstalledMemory CsPhyicallyInstalledMemory CsUserName "
        + "LogonServer OsHardwareAbstractionLayer OsHotFixes OsLanguage OsLocale OsProductType OsServerLevel OsType TimeZone "
        + "WindowsBuildLabEx WindowsVersion";

    protected override void Run()
    {
        var found = new List<PSPropertyInfo>();
        PSObject Copy(string className, string names)
        {
            var instance = Instances.Query(Lab.Node, null, Select(null, className, null, null), wmi: false).Single();
            foreach (string[] name in names.Split(' ').Select(each => each.Split('=')))
            {
                var source = instance.Properties[name.Length > 1 ? name[1] : name[0][2..]];
                found.Add(
                    source is MissingProperty unset
                        ? new MissingProperty("ComputerInfo", name[0], unset.Reason)
                        : new PSNoteProperty(name[0], source.Value)
                );
            }
            return instance;
        }
        Copy("Win32_ComputerSystem", OfSystem);
        Copy("Win32_BIOS", OfBios);
        var version = HvCluster.Windows.Registry.LocalMachine.OpenSubKey(
            @"SOFTWARE\Microsoft\Windows NT\CurrentVersion"
        );
        found.AddRange(
            OfRegistry
                .Split(' ')
                .Select(each => each.Split('='))
                .Select(name => new PSNoteProperty(name[0], version.GetValue(name[1])))
        );
        var windows = Copy("Win32_OperatingSystem", OfWindows).Properties;
        found.Add(
            new PSNoteProperty(
                "OsUptime",
                (DateTime)windows["LocalDateTime"].Value - (DateTime)windows["LastBootUpTime"].Value
            )
        );
        found.AddRange(Missing.Split(' ').Select(each => new MissingProperty("ComputerInfo", each, null)));
        foreach (
            string name in (Property ?? Array.Empty<string>()).Where(name => !found.Any(each => Like(each.Name, name)))
        )
            WriteError(Translate(LabException.NotEmulated(MissingProperty.Describe("ComputerInfo", name)), name));
        var info = new PSObject();
        foreach (var each in found.Where(each => Like(each.Name, Property)))
            info.Properties.Add(each);
        if (Property == null)
            info.TypeNames.Insert(0, "Microsoft.PowerShell.Commands.ComputerInfo");
        WriteObject(info);
    }
}
