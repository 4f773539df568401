// Which requests a test means, how they go wrong, and the handle of a fault that was made.
using System.Text.Json.Nodes;

namespace Ottla;

/// <summary>Certain requests; whatever is left out is any.</summary>
public record Which
{
    /// <summary>Kafka's name, such as <c>Produce</c>.</summary>
    public string? Api { get; init; }

    /// <summary>A topic that they name.</summary>
    public string? Topic { get; init; }

    /// <summary>One of Produce and Fetch.</summary>
    public int? Partition { get; init; }

    /// <summary>A group that they name.</summary>
    public string? Group { get; init; }

    /// <summary>A transactional id.</summary>
    public string? Transaction { get; init; }

    /// <summary>A client id.</summary>
    public string? Client { get; init; }

    /// <summary>The one that is asked, by its node id.</summary>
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

/// <summary>Certain requests, and how they go wrong: once unless <see cref="Times"/> says otherwise.</summary>
public sealed record Fault : Which
{
    /// <summary>For <see cref="Times"/>: each time, until the fault is removed.</summary>
    public const int Always = -1;

    /// <summary>So many requests pass first.</summary>
    public int Skip { get; init; }

    /// <summary>So many go wrong, or <see cref="Always"/>.</summary>
    public int Times { get; init; } = 1;

    /// <summary>One of Kafka's, such as <c>NOT_LEADER_OR_FOLLOWER</c>.</summary>
    public string? Error { get; init; }

    /// <summary>They wait so long.</summary>
    public TimeSpan? Delay { get; init; }

    /// <summary>They wait for <see cref="FaultHandle.ReleaseAsync"/>.</summary>
    public bool Hold { get; init; }

    /// <summary>The connection is lost.</summary>
    public bool Disconnect { get; init; }

    /// <summary>There is never an answer.</summary>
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

/// <summary>A fault that a test has made.</summary>
public sealed class FaultHandle
{
    private readonly Channel channel;
    private readonly long number;

    internal FaultHandle(Channel channel, long number) => (this.channel, this.number) = (channel, number);

    /// <summary>How many requests went wrong so far.</summary>
    public async Task<int> HitsAsync(CancellationToken cancellationToken = default)
    {
        var answer = await channel.AskAsync("hits", new() { ["fault"] = number }, cancellationToken).ConfigureAwait(false);
        return answer.GetProperty("hits").GetInt32();
    }

    /// <summary>Waits until so many did.</summary>
    public Task WaitAsync(int hits = 1, TimeSpan? within = null, CancellationToken cancellationToken = default) =>
        channel.AskAsync("hits", new() { ["fault"] = number, ["wait"] = hits, ["within"] = Json.Span(within) }, cancellationToken);

    /// <summary>Lets go of the requests that it holds.</summary>
    public Task ReleaseAsync(CancellationToken cancellationToken = default) =>
        channel.AskAsync("release", new() { ["fault"] = number }, cancellationToken);

    /// <summary>Ends it.</summary>
    public Task RemoveAsync(CancellationToken cancellationToken = default) =>
        channel.AskAsync("remove", new() { ["fault"] = number }, cancellationToken);
}
