using System;
using System.IO;
using System.Threading;

namespace HvCluster;

/// <summary>
/// Reports the files that are still open when their volume or share fails. Reads and writes of a stream do not pass
/// through this module, so they keep working. The files are found in /proc, so this class does nothing on a system
/// without it.
/// </summary>
static class OpenFiles
{
    const string Descriptors = "/proc/self/fd";
    static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);
    static readonly Lazy<Thread> Watcher = new(StartWatcher);

    /// <summary>Starts to look for faults from outside the session.</summary>
    internal static void Watch() => _ = Watcher.Value;

    static Thread StartWatcher()
    {
        var thread = new Thread(() =>
        {
            while (true)
            {
                Thread.Sleep(Interval);
                ReportUnavailable();
            }
        })
        {
            IsBackground = true,
        };
        thread.Start();
        return thread;
    }

    internal static void ReportUnavailable()
    {
        if (!Watcher.IsValueCreated || !Directory.Exists(Descriptors))
            return;
        foreach (string descriptor in Directory.GetFileSystemEntries(Descriptors))
            try
            {
                if (new FileInfo(descriptor).LinkTarget is not string local || !WindowsPath.IsOnDrives(local))
                    continue;
                if (FileSystems.HasFailed(local))
                    Gaps.Report("open-file-outlives-storage", WindowsPath.FromLocal(local));
            }
            catch (IOException) { } // the file was closed, or the session is ending
    }
}
