// The broker's process: its start, what it prints, its end. Knows no control.
using System.Collections.Concurrent;
using System.ComponentModel;
using System.Diagnostics;
using System.Text.Json;

namespace Ottla;

internal sealed class Child : IAsyncDisposable
{
    // A broker ends when its stdin does. The collector would close that while a test has kept the address alone.
    private static readonly ConcurrentDictionary<Process, bool> Running = new();

    private const int LinesKept = 20;

    private readonly Process process;
    private readonly Task<string> complaints;

    public Child(IEnumerable<string> options)
    {
        var how = new ProcessStartInfo(Executable.Find(), ["dev", "--port=0", "--print=json", "--exit-with-parent", "--control", .. options])
        {
            // The pipe belongs to this process, not to the thread of the pool that happens to be here.
            RedirectStandardInput = true,
            RedirectStandardOutput = true,
            // Test runners do not show what their own stderr gets.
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

    /// <summary>The line with its addresses.</summary>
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
        // Where OTTLA_PROGRAM is a script, this reaches the broker behind it.
        process.StandardInput.Dispose();
        await process.WaitForExitAsync().ConfigureAwait(false);
        await complaints.ConfigureAwait(false);
        // A process leaves open the pipes that somebody has asked it for.
        process.StandardOutput.Dispose();
        process.StandardError.Dispose();
        process.Dispose();
        Running.TryRemove(process, out _);
    }

    /// <summary>Copies the log to the test's console; gives its last lines.</summary>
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
