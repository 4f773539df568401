// Starts and stops the broker's process and reads its output. Sends no controls.
using System.Collections.Concurrent;
using System.ComponentModel;
using System.Diagnostics;
using System.Text.Json;

namespace Ottla;

internal sealed class Child : IAsyncDisposable
{
    // A broker exits when its stdin closes. Keeps the GC from closing it while a test holds only the address.
    private static readonly ConcurrentDictionary<Process, bool> Running = new();

    private const int LinesKept = 20;

    private readonly Process process;
    private readonly Task<string> complaints;

    public Child(IEnumerable<string> options)
    {
        var how = new ProcessStartInfo(Executable.Find(), ["dev", "--port=0", "--print=json", "--exit-with-parent", "--control", .. options])
        {
            // The pipe ties the broker's lifetime to this process, not to the current pool thread.
            RedirectStandardInput = true,
            RedirectStandardOutput = true,
            // Test runners do not show their own stderr.
            RedirectStandardError = true,
        };
        try
        {
            process = Process.Start(how)!;
        }
        catch (Win32Exception error)
        {
            throw new OttlaException($"the broker did not start: {error.Message}", error);
        }
        Running[process] = true;
        complaints = PassOnAsync(process.StandardError);
    }

    public bool HasEnded => process.HasExited;

    /// <summary>Reads the line with the broker's addresses.</summary>
    public async Task<JsonElement> ReadyAsync(CancellationToken cancellationToken)
    {
        var line = await process.StandardOutput.ReadLineAsync(cancellationToken).ConfigureAwait(false);
        return line is not null
            ? JsonElement.Parse(line)
            : throw new OttlaException($"the broker did not start: {await complaints.WaitAsync(cancellationToken).ConfigureAwait(false)}");
    }

    public async ValueTask DisposeAsync()
    {
        process.Kill();
        // If OTTLA_PROGRAM is a wrapper script, closing stdin stops the broker that it started.
        process.StandardInput.Dispose();
        await process.WaitForExitAsync().ConfigureAwait(false);
        await complaints.ConfigureAwait(false);
        // Process.Dispose does not close streams that have been accessed.
        process.StandardOutput.Dispose();
        process.StandardError.Dispose();
        process.Dispose();
        Running.TryRemove(process, out _);
    }

    /// <summary>Copies the log to the test's console and returns its last lines.</summary>
    private static async Task<string> PassOnAsync(StreamReader log)
    {
        var kept = new Queue<string>();
        while (await log.ReadLineAsync().ConfigureAwait(false) is { } line)
        {
            Console.Error.WriteLine(line);
            kept.Enqueue(line);
            if (kept.Count > LinesKept)
            {
                kept.Dequeue();
            }
        }
        return string.Join('\n', kept);
    }
}
