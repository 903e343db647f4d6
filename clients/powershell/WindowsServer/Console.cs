using System.Text.RegularExpressions;

namespace HvCluster.WindowsServer;

partial class SetConsoleModeCommand
{
    protected override void Run()
    {
        string line = string.Join(' ', Arguments);
        var given = Regex.Match(
            line,
            @"^con[: ]+((cols=(?<cols>\d{1,5})|lines=(?<lines>\d{1,5})) ?)+$",
            RegexOptions.IgnoreCase
        );
        if (!given.Success)
            throw LabException.NotEmulated($"mode {line}", "only cols and lines of con can be set");
        var size = Host.UI.RawUI.BufferSize;
        if (given.Groups["cols"].Success)
            size.Width = int.Parse(given.Groups["cols"].Value);
        if (given.Groups["lines"].Success)
            size.Height = int.Parse(given.Groups["lines"].Value);
        Host.UI.RawUI.BufferSize = Host.UI.RawUI.WindowSize = size;
    }
}
