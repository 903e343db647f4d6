using System;
using System.Collections;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Reflection;
using System.Text.RegularExpressions;

namespace HvCluster;

/// <summary>
/// Handles the Windows paths that bypass the FileSystem provider and reach .NET, which takes them for names in the
/// current folder.
///
/// Cmdlets such as Out-File, which also does redirection, open files themselves. PowerShell keeps a table of the
/// functions that set each cmdlet's parameters, so this class adds functions that translate the path. What cannot be
/// translated is reported.
/// </summary>
static class PathArguments
{
    const string Namespace = "Microsoft.PowerShell.Commands";
    static readonly string[] Writers = ["OutFile", "ExportCsv", "ExportClixml", "StartTranscript"];
    static readonly string[] Readers =
    [
        "ImportCsv",
        "ImportClixml",
        "ImportPowerShellDataFile",
        "GetFileHash",
        "SelectString",
        "SelectXml",
    ];
    static readonly string[] Parameters = ["Path", "FilePath", "LiteralPath", "OutputDirectory"];

    static IDictionary Setters =>
        (IDictionary)
            typeof(PSObject)
                .Assembly.GetType("System.Management.Automation.ReflectionParameterBinder", true)
                .GetField("s_setterMethods", BindingFlags.NonPublic | BindingFlags.Static)
                .GetValue(null);

    /// <summary>Makes the cmdlets of one of PowerShell's assemblies translate their paths.</summary>
    internal static void Translate(Assembly assembly)
    {
        foreach (string name in Writers)
            Translate(assembly.GetType($"{Namespace}.{name}Command"), ForWriting);
        foreach (string name in Readers)
            Translate(assembly.GetType($"{Namespace}.{name}Command"), LabFiles.ForReading);
        // The engine loses the server's name when it resolves a path relative to a UNC location.
        foreach (string name in new[] { "SetLocation", "PushLocation" })
            Translate(
                assembly.GetType($"{Namespace}.{name}Command"),
                path => path.StartsWith(@"\\") && FileSystems.IsAvailable(path) ? WindowsPath.ToLocal(path) : path
            );
        if (assembly.GetType($"{Namespace}.NewObjectCommand") is { } type)
            foreach (string parameter in new[] { "TypeName", "ArgumentList" })
                Setters[Tuple.Create(type, parameter)] =
                    (Action<object, object>)((cmdlet, value) => SetForNewObject(cmdlet, parameter, value));
    }

    /// <summary>A pattern may stand for a file that exists, so it is not a new name.</summary>
    static string ForWriting(string path)
    {
        string local = WindowsPath.ToLocal(path),
            folder = Path.GetDirectoryName(local),
            name = Path.GetFileName(local);
        bool isPattern = name.AsSpan().ContainsAny('*', '?') && Directory.Exists(folder);
        return LabFiles.ForWriting(isPattern && Directory.GetFiles(folder, name) is [var only] ? only : local);
    }

    static void Translate(Type type, Func<string, string> open)
    {
        foreach (string parameter in Parameters)
            if (type?.GetProperty(parameter) is { } property)
                Setters[Tuple.Create(type, parameter)] =
                    (Action<object, object>)(
                        (cmdlet, value) =>
                            property.SetValue(
                                cmdlet,
                                value switch
                                {
                                    string path => Resolve((PSCmdlet)cmdlet, path, open),
                                    string[] paths => Array.ConvertAll(
                                        paths,
                                        path => Resolve((PSCmdlet)cmdlet, path, open)
                                    ),
                                    _ => value,
                                }
                            )
                    );
    }

    static string Resolve(PSCmdlet cmdlet, string path, Func<string, string> open)
    {
        if (string.IsNullOrEmpty(path))
            return path;
        string resolved;
        try
        {
            resolved = cmdlet.GetUnresolvedProviderPathFromPSPath(path);
        }
        catch (SessionStateException)
        {
            // the cmdlet reports the missing drive
            return path;
        }
        string local = open(resolved);
        if (cmdlet.GetType() is { Name: "OutFileCommand" } type)
            // -Append may be bound later.
            RoleFiles.WillWrite(local, isAppend: () => (SwitchParameter)type.GetProperty("Append").GetValue(cmdlet));
        return resolved.StartsWith(@"\\") ? local : path;
    }

    /// <summary>
    /// Translates the path for a constructor of System.IO, once New-Object has both the type and the arguments.
    /// </summary>
    static void SetForNewObject(object cmdlet, string parameter, object value)
    {
        var type = cmdlet.GetType();
        type.GetProperty(parameter).SetValue(cmdlet, value);
        if (type.GetProperty("ArgumentList").GetValue(cmdlet) is not object[] { Length: > 0 } arguments)
            return;
        if (
            (arguments[0] is PSObject wrapped ? wrapped.BaseObject : arguments[0]) is not string path
            || !WindowsPath.IsRooted(path)
        )
            return;
        string local = $"{type.GetProperty("TypeName").GetValue(cmdlet)}"
            .ToLowerInvariant()
            .Replace("system.", "") switch
        {
            "io.streamwriter" => RoleFiles.ForStream(LabFiles.ForWriting(path)),
            "io.filestream" => RoleFiles.ForStream(LabFiles.ForReading(path)),
            "io.streamreader" => LabFiles.ForReading(path),
            "io.fileinfo" or "io.directoryinfo" => WindowsPath.ToLocal(path),
            _ => null,
        };
        if (local != null)
            type.GetProperty("ArgumentList").SetValue(cmdlet, arguments.Skip(1).Prepend(local).ToArray());
    }

    /// <summary>
    /// Reports missing drives, and the Windows paths that other .NET code has read or written. Call this before
    /// `Gaps.Start`.
    /// </summary>
    internal static void WatchTheRest()
    {
        var started = DateTime.UtcNow;
        AppDomain.CurrentDomain.FirstChanceException += (_, thrown) =>
        {
            if (thrown.Exception is FileNotFoundException { FileName: string file })
                ReportIfUntranslated(file);
            // If the current folder is read-only, a write leaves no file to be found at the exit.
            if (
                thrown.Exception is UnauthorizedAccessException or IOException
                && Regex.Match(thrown.Exception.Message, "'(/.*)'") is { Success: true } quoted
            )
                ReportIfUntranslated(quoted.Groups[1].Value);
            if (thrown.Exception is CommandNotFoundException { CommandName: ['\\', '\\', ..] script })
                ReportIfUntranslated(script);
            if (
                thrown.Exception is System.Management.Automation.DriveNotFoundException { ItemName: [var letter] }
                && char.IsAsciiLetter(letter)
            )
                FileSystems.MissingDrive($"{letter}");
        };
        AppDomain.CurrentDomain.ProcessExit += (_, _) =>
        {
            try
            {
                foreach (string file in Directory.EnumerateFileSystemEntries("."))
                    if (file.Contains('\\') && File.GetLastWriteTimeUtc(file) >= started)
                        ReportIfUntranslated(file);
            }
            catch (Exception error) when (error is IOException or UnauthorizedAccessException)
            {
                // the folder is gone or closed to us
            }
        };
    }

    internal static void ReportIfUntranslated(string file)
    {
        string path = string.Join('\\', file.Split('/').SkipWhile(part => !WindowsPath.IsRooted(part)));
        if (path != "")
            Gaps.Report("path-unknown-to-dotnet", path);
    }
}
