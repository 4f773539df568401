// The controls for one broker of a cluster: its life and its disk.
namespace Ottla;

/// <summary>One broker of a cluster.</summary>
public sealed class Node
{
    private readonly Channel channel;
    private readonly int number;

    internal Node(Channel channel, int number) => (this.channel, this.number) = (channel, number);

    /// <summary>As <c>kill -9</c>.</summary>
    public Task KillAsync(CancellationToken cancellationToken = default) => ActAsync("kill", cancellationToken);

    /// <summary>As SIGTERM: it hands over what it leads.</summary>
    public Task StopAsync(CancellationToken cancellationToken = default) => ActAsync("stop", cancellationToken);

    /// <summary>It stands still, and its connections with it.</summary>
    public Task FreezeAsync(CancellationToken cancellationToken = default) => ActAsync("freeze", cancellationToken);

    /// <summary>After any of the others, on the same address and data.</summary>
    public Task StartAsync(CancellationToken cancellationToken = default) => ActAsync("start", cancellationToken);

    /// <summary>Makes its disk full, slow, failing or well.</summary>
    public Task DiskAsync(Disk health, CancellationToken cancellationToken = default) =>
        channel.AskAsync("disk", new() { ["broker"] = number, ["health"] = health.ToString().ToLowerInvariant() }, cancellationToken);

    private async Task ActAsync(string deed, CancellationToken cancellationToken) =>
        await channel.AskAsync("broker", new() { ["broker"] = number, ["act"] = deed }, cancellationToken).ConfigureAwait(false);
}

/// <summary>How a broker's disk is.</summary>
public enum Disk
{
    /// <summary>As it began.</summary>
    Well,

    /// <summary>There is no room for another byte.</summary>
    Full,

    /// <summary>Each write and each sync takes 100 ms more.</summary>
    Slow,

    /// <summary>Each write and each sync fails.</summary>
    Failing,
}
