// The controls for one broker of a cluster: its lifecycle and its disk.
namespace Ottla;

/// <summary>One broker of a cluster.</summary>
public sealed class Node
{
    private readonly Channel channel;
    private readonly int number;

    internal Node(Channel channel, int number) => (this.channel, this.number) = (channel, number);

    /// <summary>Kills the broker, like <c>kill -9</c>.</summary>
    public Task KillAsync(CancellationToken cancellationToken = default) => ActAsync("kill", cancellationToken);

    /// <summary>Stops the broker, like SIGTERM: it transfers its leaderships first.</summary>
    public Task StopAsync(CancellationToken cancellationToken = default) => ActAsync("stop", cancellationToken);

    /// <summary>Freezes the broker and its connections.</summary>
    public Task FreezeAsync(CancellationToken cancellationToken = default) => ActAsync("freeze", cancellationToken);

    /// <summary>Brings back a killed, stopped or frozen broker, with the same address and data.</summary>
    public Task StartAsync(CancellationToken cancellationToken = default) => ActAsync("start", cancellationToken);

    /// <summary>Makes the broker's disk full, slow, failing or healthy.</summary>
    public Task DiskAsync(Disk health, CancellationToken cancellationToken = default) =>
        channel.AskAsync("disk", new() { ["broker"] = number, ["health"] = health.ToString().ToLowerInvariant() }, cancellationToken);

    private async Task ActAsync(string deed, CancellationToken cancellationToken) =>
        await channel.AskAsync("broker", new() { ["broker"] = number, ["act"] = deed }, cancellationToken).ConfigureAwait(false);
}

/// <summary>The state of a broker's disk.</summary>
public enum Disk
{
    /// <summary>Healthy, as at the start.</summary>
    Well,

    /// <summary>No space is left.</summary>
    Full,

    /// <summary>Each write and each sync takes 100 ms more.</summary>
    Slow,

    /// <summary>Each write and each sync fails.</summary>
    Failing,
}
