using System.Management.Automation.Host;
using System.Reflection;

namespace HvCluster;

/// <summary>
/// A console whose size scripts can set, which throws on Linux. Monitoring plug-ins widen it so that tables are not
/// cut. PowerShell formats its output for the size that was set; the terminal keeps its own.
/// </summary>
sealed class ResizableConsole(PSHostRawUserInterface real) : PSHostRawUserInterface
{
    Size? buffer,
        window;

    /// <summary>Wraps the console behind a runspace's $Host. The host of a remote session is left alone.</summary>
    public static void Install(PSHost host)
    {
        var proxy = host?.UI?.RawUI;
        var field = proxy?.GetType().GetField("_externalRawUI", BindingFlags.NonPublic | BindingFlags.Instance);
        if (
            field?.GetValue(proxy) is PSHostRawUserInterface inner
            && inner.GetType().Name == "ConsoleHostRawUserInterface"
        )
            field.SetValue(proxy, new ResizableConsole(inner));
    }

    /// <summary>
    /// Returns the size of Windows' console if the output does not go to a terminal, and null otherwise.
    /// </summary>
    static Size? Redirected(int height) => System.Console.IsOutputRedirected ? new Size(120, height) : null;

    public override Size BufferSize
    {
        get => buffer ?? Redirected(3000) ?? real.BufferSize;
        set => buffer = value;
    }
    public override Size WindowSize
    {
        get => window ?? Redirected(50) ?? real.WindowSize;
        set => window = value;
    }

    public override System.ConsoleColor BackgroundColor
    {
        get => real.BackgroundColor;
        set => real.BackgroundColor = value;
    }
    public override System.ConsoleColor ForegroundColor
    {
        get => real.ForegroundColor;
        set => real.ForegroundColor = value;
    }
    public override Coordinates CursorPosition
    {
        get => real.CursorPosition;
        set => real.CursorPosition = value;
    }
    public override Coordinates WindowPosition
    {
        get => real.WindowPosition;
        set => real.WindowPosition = value;
    }
    public override int CursorSize
    {
        get => real.CursorSize;
        set => real.CursorSize = value;
    }
    public override string WindowTitle
    {
        get => real.WindowTitle;
        set => real.WindowTitle = value;
    }
    public override bool KeyAvailable => real.KeyAvailable;
    public override Size MaxPhysicalWindowSize => real.MaxPhysicalWindowSize;
    public override Size MaxWindowSize => real.MaxWindowSize;

    public override void FlushInputBuffer() => real.FlushInputBuffer();

    public override KeyInfo ReadKey(ReadKeyOptions options) => real.ReadKey(options);

    public override int LengthInBufferCells(char source) => real.LengthInBufferCells(source);

    public override int LengthInBufferCells(string source) => real.LengthInBufferCells(source);

    public override int LengthInBufferCells(string source, int offset) => real.LengthInBufferCells(source, offset);

    public override BufferCell[,] GetBufferContents(Rectangle area) => real.GetBufferContents(area);

    public override void SetBufferContents(Coordinates origin, BufferCell[,] contents) =>
        real.SetBufferContents(origin, contents);

    public override void SetBufferContents(Rectangle area, BufferCell fill) => real.SetBufferContents(area, fill);

    public override void ScrollBufferContents(
        Rectangle source,
        Coordinates destination,
        Rectangle clip,
        BufferCell fill
    ) => real.ScrollBufferContents(source, destination, clip, fill);
}
