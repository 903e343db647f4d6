using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using System.Linq;
using System.Text;
using System.Text.Json;
using System.Threading;

namespace HvCluster;

/// <summary>
/// Reads VHD and VHDX files through a child process, frontends/powershell/disk_reader.py, which describes the protocol.
/// The methods throw IOException for a missing or damaged file, and LabException if the process fails.
/// </summary>
static class DiskReader
{
    const long Error = -2;

    static readonly string[] Command = Environment.GetEnvironmentVariable("HVC_DISK_READER")?.Split('\n')
        ?? ["hvc", "--module", "frontends.powershell.disk_reader"];

    /// <summary>A process that waits for the next request, or null. It ends with this one, when its input closes.</summary>
    static Process idle;

    public static VirtualDisk Describe(string path) => JsonSerializer.Deserialize<VirtualDisk>(Frames(path, withData: false).Single().Data);

    public static IEnumerable<(long Offset, byte[] Data)> Extents(string path) => Frames(path, withData: true).Skip(1);

    static IEnumerable<(long Offset, byte[] Data)> Frames(string path, bool withData)
    {
        File.OpenRead(path).Dispose(); // for .NET's own errors
        var process = Send(JsonSerializer.Serialize(new { path = Path.GetFullPath(path), with_data = withData }));
        bool isComplete = false;
        try
        {
            while (!isComplete)
            {
                var (offset, data) = Receive(process);
                isComplete = offset == Error || data.Length == 0;
                if (offset == Error)
                    throw new IOException($"The file or directory is corrupted and unreadable. (0x80070570) hvcluster: {Encoding.UTF8.GetString(data)}");
                if (!isComplete) yield return (offset, data);
            }
        }
        finally
        {
            using var surplus = isComplete ? Interlocked.Exchange(ref idle, process) : process;
            surplus?.Kill();
        }
    }

    static Process Send(string request)
    {
        try
        {
            if (Interlocked.Exchange(ref idle, null) is not { HasExited: false } process)
                process = Process.Start(new ProcessStartInfo(Command[0], Command[1..])
                {
                    RedirectStandardInput = true, RedirectStandardOutput = true, RedirectStandardError = true,
                    StandardInputEncoding = Encoding.ASCII,
                });
            process.StandardInput.WriteLine(request);
            return process;
        }
        catch (Exception error) when (error is IOException or System.ComponentModel.Win32Exception) { throw Failed(error.Message); }
    }

    static (long Offset, byte[] Data) Receive(Process process)
    {
        var output = new BinaryReader(process.StandardOutput.BaseStream);
        try
        {
            long offset = output.ReadInt64();
            var data = new byte[output.ReadInt32()];
            output.BaseStream.ReadExactly(data);
            return (offset, data);
        }
        catch (EndOfStreamException) { throw Failed(process.StandardError.ReadToEnd().Trim()); }
    }

    static LabException Failed(string reason) => new($"hvcluster's reader of virtual disks has failed: {reason}");
}
