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
/// Reads and writes VHD and VHDX files through a child process, frontends/powershell/disk_files.py, which describes the
/// protocol. The methods throw IOException for a file that is damaged or cannot be written, and LabException if the
/// process fails.
/// </summary>
static class DiskFiles
{
    const long ReadError = -2,
        WriteError = -3;

    public static readonly JsonSerializerOptions Json = new()
    {
        PropertyNamingPolicy = JsonNamingPolicy.SnakeCaseLower,
    };

    static readonly string[] Command =
        Environment.GetEnvironmentVariable("HVC_DISK_FILES")?.Split('\n')
        ?? ["hvc", "--module", "frontends.powershell.disk_files"];

    /// <summary>
    /// A process that waits for the next request, or null. It ends with this one, when its input closes.
    /// </summary>
    static Process idle;

    /// <summary>Performs a request that returns nothing.</summary>
    public static void Run(object request, IEnumerable<(long Offset, byte[] Data)> extents = null) =>
        _ = Ask(request, extents).Count();

    /// <summary>Sends a request with its extents, and yields the frames of the reply.</summary>
    public static IEnumerable<(long Offset, byte[] Data)> Ask(
        object request,
        IEnumerable<(long Offset, byte[] Data)> extents = null
    )
    {
        var process = Send(JsonSerializer.Serialize(request, Json));
        bool isComplete = false;
        try
        {
            foreach (var (offset, data) in extents ?? [])
                SendFrame(process, offset, data);
            SendFrame(process, 0, []);
            while (!isComplete)
            {
                var (offset, data) = Receive(process);
                isComplete = offset is ReadError or WriteError || data.Length == 0;
                if (offset == WriteError)
                    throw new IOException($"hvcluster: {Encoding.UTF8.GetString(data)}");
                if (offset == ReadError)
                    throw new IOException(
                        $"The file or directory is corrupted and unreadable. (0x80070570) hvcluster: {Encoding.UTF8.GetString(data)}"
                    );
                if (!isComplete)
                    yield return (offset, data);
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
                process = Process.Start(
                    new ProcessStartInfo(Command[0], Command[1..])
                    {
                        RedirectStandardInput = true,
                        RedirectStandardOutput = true,
                        RedirectStandardError = true,
                        StandardInputEncoding = Encoding.ASCII,
                    }
                );
            process.StandardInput.WriteLine(request);
            return process;
        }
        catch (Exception error) when (error is IOException or System.ComponentModel.Win32Exception)
        {
            throw Failed(error.Message);
        }
    }

    static void SendFrame(Process process, long offset, byte[] data)
    {
        var input = new BinaryWriter(process.StandardInput.BaseStream);
        try
        {
            input.Write(offset);
            input.Write(data.Length);
            input.Write(data);
        }
        catch (IOException)
        {
            throw Failed(process.StandardError.ReadToEnd().Trim());
        }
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
        catch (EndOfStreamException)
        {
            throw Failed(process.StandardError.ReadToEnd().Trim());
        }
    }

    static LabException Failed(string reason) =>
        new($"hvcluster's process for virtual disk files has failed: {reason}");
}
