namespace Microsoft.FailoverClusters.NativeHelp;

/// <summary>Windows nests this enum in a class, which the tables cannot express.</summary>
public static class NativeGroupHelp
{
    public enum VmMigrationType
    {
        TurnOff = 0,
        Quick = 1,
        Shutdown = 2,
        ShutdownForce = 3,
        Live = 4,
    }
}
