// Request filters, faults, and the handle of an injected fault.
using System.Text.Json.Nodes;

namespace Ottla;

/// <summary>A request filter. An unset property matches every request.</summary>
public record Which
{
    /// <summary>Kafka's name, such as <c>Produce</c>.</summary>
    public string? Api { get; init; }

    /// <summary>A topic in the request.</summary>
    public string? Topic { get; init; }

    /// <summary>A partition in a Produce or Fetch request.</summary>
    public int? Partition { get; init; }

    /// <summary>A group in the request.</summary>
    public string? Group { get; init; }

    /// <summary>A transactional id.</summary>
    public string? Transaction { get; init; }

    /// <summary>A client id.</summary>
    public string? Client { get; init; }

    /// <summary>The node id of the broker that receives the request.</summary>
    public int? Broker { get; init; }

    internal JsonObject Parameters() => new()
    {
        ["api"] = Api,
        ["topic"] = Topic,
        ["partition"] = Partition,
        ["group"] = Group,
        ["transaction"] = Transaction,
        ["client"] = Client,
        ["broker"] = Broker,
    };
}

/// <summary>A request filter and the failure to inject: once, unless <see cref="Times"/> is set.</summary>
public sealed record Fault : Which
{
    /// <summary>For <see cref="Times"/>: each time, until the fault is removed.</summary>
    public const int Always = -1;

    /// <summary>The number of matching requests to let through first.</summary>
    public int Skip { get; init; }

    /// <summary>The number of requests to fail, or <see cref="Always"/>.</summary>
    public int Times { get; init; } = 1;

    /// <summary>A Kafka error name, such as <c>NOT_LEADER_OR_FOLLOWER</c>.</summary>
    public string? Error { get; init; }

    /// <summary>Delays the requests by this time.</summary>
    public TimeSpan? Delay { get; init; }

    /// <summary>Holds the requests until <see cref="FaultHandle.ReleaseAsync"/>.</summary>
    public bool Hold { get; init; }

    /// <summary>Closes the connection.</summary>
    public bool Disconnect { get; init; }

    /// <summary>Never sends a response.</summary>
    public bool Silence { get; init; }

    /// <summary>The request takes effect first.</summary>
    public bool After { get; init; }

    internal JsonObject WithEffects()
    {
        var asked = Parameters();
        asked["skip"] = Skip;
        asked["times"] = Times == Always ? "any" : Times;
        asked["error"] = Error;
        asked["delay"] = Json.Span(Delay);
        asked["hold"] = Hold;
        asked["disconnect"] = Disconnect;
        asked["silence"] = Silence;
        asked["after"] = After;
        return asked;
    }
}

/// <summary>An injected fault.</summary>
public sealed class FaultHandle
{
    private readonly Channel channel;
    private readonly long number;

    internal FaultHandle(Channel channel, long number) => (this.channel, this.number) = (channel, number);

    /// <summary>The number of requests that have hit the fault.</summary>
    public async Task<int> HitsAsync(CancellationToken cancellationToken = default)
    {
        var answer = await channel.AskAsync("hits", new() { ["fault"] = number }, cancellationToken).ConfigureAwait(false);
        return answer.GetProperty("hits").GetInt32();
    }

    /// <summary>Waits until the given number of requests have hit the fault.</summary>
    public Task WaitAsync(int hits = 1, TimeSpan? within = null, CancellationToken cancellationToken = default) =>
        channel.AskAsync("hits", new() { ["fault"] = number, ["wait"] = hits, ["within"] = Json.Span(within) }, cancellationToken);

    /// <summary>Releases the held requests.</summary>
    public Task ReleaseAsync(CancellationToken cancellationToken = default) =>
        channel.AskAsync("release", new() { ["fault"] = number }, cancellationToken);

    /// <summary>Removes the fault.</summary>
    public Task RemoveAsync(CancellationToken cancellationToken = default) =>
        channel.AskAsync("remove", new() { ["fault"] = number }, cancellationToken);
}
