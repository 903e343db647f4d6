using System;
using System.Text.RegularExpressions;

namespace HvCluster.WindowsIO;

/// <summary>
/// The methods that only split and join text get C:\a\b as /C:/a/b, which .NET on Linux treats in the same way.
/// WindowsIO.cs.ps1 writes the rest of this class.
/// </summary>
public static partial class Path
{
    static string ToUnix(string path) =>
        path != null && WindowsPath.IsRooted(path)
            ? $"/{path[..2]}{path[2..].Replace('\\', '/')}"
            : path?.Replace('\\', '/');

    static string[] ToUnix(string[] paths) => Array.ConvertAll(paths, ToUnix);

    static string FromUnix(string path) =>
        path?.StartsWith('/') == true && WindowsPath.IsRooted(path[1..])
            ? path[1..].Replace('/', '\\') + (path.Length == 3 ? @"\" : "")
            : path;

    public static string GetPathRoot(string path) =>
        path != null && WindowsPath.IsRooted(path)
            ? Regex.Match(path.Replace('/', '\\'), @"^(.:\\?|\\\\[^\\]*(\\[^\\]*)?)").Value
            : System.IO.Path.GetPathRoot(path);
}
