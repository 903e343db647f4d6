using System;
using System.Diagnostics;
using System.IO;
using System.Runtime.InteropServices;
using System.Threading;

namespace HvCluster;

/// <summary>
/// The PowerShell behind a session on another node. It freezes, thaws and dies with that node's host.
///
/// It leads a process group, so that signals also reach the programs that it starts. If its parent is killed while the
/// group is frozen, the kernel sends SIGHUP to the group.
/// </summary>
sealed class RemoteProcess
{
    const string LeadVariable = "HVC_LEAD_PROCESS_GROUP",
        GraceVariable = "HVC_SHUTDOWN_GRACE_FILE";
    const int SIGKILL = 9,
        SIGCONT = 18,
        SIGSTOP = 19,
        PollMs = 200;
    static readonly TimeSpan Grace = TimeSpan.FromSeconds(3);

    /// <summary>If this file exists, the session outlives its host until the file's modification time.</summary>
    readonly string graceFile = Path.Combine(Path.GetTempPath(), $"hvcluster-{Guid.NewGuid():N}");
    readonly string node;
    readonly Process process;
    long? bootedUs;
    bool frozen,
        wentDown;

    public RemoteProcess(string node, ProcessStartInfo start)
    {
        this.node = node;
        WhyEnded = $"The session on {node} has ended.";
        start.Environment[LeadVariable] = "1";
        start.Environment[GraceVariable] = graceFile;
        process = Process.Start(start);
        new Thread(Watch) { IsBackground = true }.Start();
    }

    public StreamWriter Input => process.StandardInput;
    public StreamReader Output => process.StandardOutput;
    public string WhyEnded { get; private set; }

    /// <summary>Makes this process the leader of a new group, if this class started it.</summary>
    public static void LeadProcessGroup()
    {
        if (Environment.GetEnvironmentVariable(LeadVariable) == null)
            return;
        Environment.SetEnvironmentVariable(LeadVariable, null);
        // If the parent is killed, this process exits at the end of its input, and must take its programs with it.
        if (setpgid(0, 0) == 0)
            AppDomain.CurrentDomain.ProcessExit += (_, _) => kill(-Environment.ProcessId, SIGKILL);
    }

    /// <summary>
    /// Runs an action that shuts down `node`. On Windows, a remote command that shuts down its own host returns before
    /// the host goes down. Here the action waits for the shutdown, so the session gets a few seconds after it to end.
    /// </summary>
    public static void WhileShuttingDown(string node, Action action)
    {
        string file = node.Equals(Lab.Node, StringComparison.OrdinalIgnoreCase)
            ? Environment.GetEnvironmentVariable(GraceVariable)
            : null;
        void Allow(TimeSpan time)
        {
            if (file == null)
                return;
            using var stream = File.OpenWrite(file);
            File.SetLastWriteTimeUtc(stream.SafeFileHandle, DateTime.UtcNow + time);
        }
        Allow(TimeSpan.FromHours(1));
        try
        {
            action();
        }
        finally
        {
            Allow(Grace);
        }
        HasOutlivedNode |= node.Equals(Lab.Node, StringComparison.OrdinalIgnoreCase);
    }

    /// <summary>Whether this session has shut down or restarted its own node.</summary>
    public static bool HasOutlivedNode { get; private set; }

    public void Kill()
    {
        process.Kill();
        File.Delete(graceFile);
    }

    void Watch()
    {
        do Follow();
        while (!process.WaitForExit(PollMs));
        kill(-process.Id, SIGKILL);
    }

    void Follow()
    {
        System.Text.Json.JsonElement power;
        try
        {
            power = Lab.Get($"computers/{Uri.EscapeDataString(node)}/power");
        }
        catch (LabException)
        {
            // the API's silence says nothing about the host
            return;
        }
        string state = power.GetProperty("state").GetString();
        var booted = (long?)LabObject.Convert(power.GetProperty("booted_us"), typeof(long));
        bootedUs ??= booted;
        wentDown |= state == "off" || booted > bootedUs;
        if (wentDown)
        {
            if (File.GetLastWriteTimeUtc(graceFile) > DateTime.UtcNow)
                return;
            WhyEnded = $"The session has ended, because {node} has stopped or restarted.";
            Kill();
        }
        else if (state == "frozen" || frozen)
            kill(-process.Id, (frozen = state == "frozen") ? SIGSTOP : SIGCONT);
    }

    [DllImport("libc")]
    static extern int kill(int pid, int signal);

    [DllImport("libc")]
    static extern int setpgid(int pid, int group);
}
