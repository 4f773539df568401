// The client of these tests: kcat, which uses librdkafka like Confluent.Kafka. The topic is always orders.
using System.Diagnostics;

sealed class Kcat : IDisposable
{
    private static readonly string[] Soon =
        ["-Xretry.backoff.ms=10", "-Xreconnect.backoff.ms=10", "-Xtopic.metadata.refresh.fast.interval.ms=10"];

    private readonly Process process;
    private readonly Task<string> printed, complained;

    public Kcat(Broker broker, params string[] words)
    {
        var how = new ProcessStartInfo("kcat", ["-b", broker.Bootstrap, .. Soon, .. words])
        {
            RedirectStandardInput = true,
            RedirectStandardOutput = true,
            RedirectStandardError = true,
        };
        process = Process.Start(how)!;
        (printed, complained) = (process.StandardOutput.ReadToEndAsync(), process.StandardError.ReadToEndAsync());
    }

    public static Task Produce(Broker broker, string value, params string[] words) =>
        Produce(broker, System.Text.Encoding.UTF8.GetBytes(value), words);

    public static async Task Produce(Broker broker, byte[] value, params string[] words)
    {
        using var kcat = new Kcat(broker, ["-P", "-t", "orders", .. words]);
        await kcat.process.StandardInput.BaseStream.WriteAsync(value);
        await kcat.End();
    }

    /// <summary>The number of records that kcat can read.</summary>
    public static async Task<int> Records(Broker broker)
    {
        using var kcat = new Kcat(broker, "-C", "-t", "orders", "-e", "-f", ".", "-Xfetch.wait.max.ms=10");
        return (await kcat.End()).Length;
    }

    /// <summary>Closes kcat's stdin, waits for it to exit and returns its output.</summary>
    public async Task<string> End()
    {
        process.StandardInput.Close();
        await process.WaitForExitAsync();
        return process.ExitCode == 0 ? await printed : throw new IOException(await complained);
    }

    /// <summary>Stops a consumer as Ctrl-C does, so that it leaves its group.</summary>
    public async Task Interrupt()
    {
        using var kill = Process.Start("sh", ["-c", $"kill -INT {process.Id}"]);
        await kill.WaitForExitAsync();
        await End();
    }

    public void Dispose()
    {
        process.Kill();
        process.WaitForExit();
        process.Dispose();
    }
}
