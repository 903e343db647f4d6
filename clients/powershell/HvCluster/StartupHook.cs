using System;
using System.Reflection;
using System.Runtime.CompilerServices;

/// <summary>
/// .NET calls this before the Main method of every process that inherits DOTNET_STARTUP_HOOKS. That is how jobs, nested
/// shells and server mode become sessions on the node too, whatever their command line is.
/// </summary>
static class StartupHook
{
    public static void Initialize()
    {
        if (Assembly.GetEntryAssembly()?.GetName().Name == "pwsh")
            Prepare();
    }

    [MethodImpl(MethodImplOptions.NoInlining)] // other .NET programs cannot load PowerShell's types
    static void Prepare() => HvCluster.NodeSession.Prepare();
}
