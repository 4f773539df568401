// A test's broker: startup, disposal and the cluster-wide controls.
using System.Globalization;
using System.Text.Json;
using System.Text.Json.Nodes;

namespace Ottla;

/// <summary>A Kafka-compatible broker for tests, or several that form a cluster: in a process of its own, on free ports, in memory.</summary>
/// <remarks>The broker stops when it is disposed, or when this process exits.</remarks>
/// <example><code>await using var broker = await Broker.StartAsync();</code></example>
public sealed class Broker : IAsyncDisposable
{
    private readonly Child child;
    private readonly Channel channel;
    private readonly LastException last;
    private readonly string? temporaryDirectory;
    private int disposed;

    private Broker(Child child, JsonElement addresses, LastException last)
    {
        this.child = child;
        this.last = last;
        Bootstrap = addresses.Text("bootstrap");
        Http = addresses.GetProperty("http").GetString() ?? "";
        SchemaRegistries = addresses.TryGetProperty("schema_registries", out _) ? addresses.Texts("schema_registries") : [];
        IcebergCatalogs = addresses.TryGetProperty("iceberg_catalogs", out _) ? addresses.Texts("iceberg_catalogs") : [];
        RestUrls = addresses.TryGetProperty("rest_urls", out _) ? addresses.Texts("rest_urls") : [];
        temporaryDirectory = addresses.TryGetProperty("temporary_directory", out var path) ? path.GetString() : null;
        channel = new Channel(addresses.Text("control"));
    }

    /// <summary>For <c>BootstrapServers</c>.</summary>
    public string Bootstrap { get; }

    /// <summary>The same addresses as a list.</summary>
    public IReadOnlyList<string> Brokers => Bootstrap.Split(',');

    /// <summary>The address that serves <c>/metrics</c>. Empty if the HTTP listener is off.</summary>
    public string Http { get; }

    /// <summary>For <c>SchemaRegistryConfig.Url</c>: the first broker's schema registry. Empty if the registry is off.</summary>
    public string SchemaRegistry => SchemaRegistries.Count > 0 ? SchemaRegistries[0] : "";

    /// <summary>The registry URL of every broker, for tests that stop brokers.</summary>
    public IReadOnlyList<string> SchemaRegistries { get; }

    /// <summary>The URL of the first broker's Iceberg catalog. Empty if the catalog is off.</summary>
    public string IcebergCatalog => IcebergCatalogs.Count > 0 ? IcebergCatalogs[0] : "";

    /// <summary>The catalog URL of every broker.</summary>
    public IReadOnlyList<string> IcebergCatalogs { get; }

    /// <summary>The URL of the first broker's REST API, which produces and fetches over HTTP. Empty if it is off.</summary>
    public string RestUrl => RestUrls.Count > 0 ? RestUrls[0] : "";

    /// <summary>The REST API's URL on every broker.</summary>
    public IReadOnlyList<string> RestUrls { get; }

    /// <summary>Starts one broker with the default settings.</summary>
    /// <exception cref="OttlaException">The broker did not start.</exception>
    public static Task<Broker> StartAsync(CancellationToken cancellationToken = default) =>
        StartAsync(new BrokerOptions(), cancellationToken);

    /// <summary>Starts a broker, or several that form a cluster.</summary>
    /// <exception cref="OttlaException">The broker did not start.</exception>
    public static Task<Broker> StartAsync(BrokerOptions options, CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(options);
        // Not async, because an AsyncLocal value set in an async method does not reach the caller.
        return StartAsync(options, new LastException(), cancellationToken);
    }

    private static async Task<Broker> StartAsync(BrokerOptions options, LastException last, CancellationToken cancellationToken)
    {
        Child? child = null;
        try
        {
            var settings = options.Settings.Select(setting => $"--set={setting.Key}={Plain(setting.Value)}");
            child = new Child([$"--brokers={Plain(options.Brokers)}", .. settings, .. options.Apply.Select(path => $"--apply={path}")]);
            return new Broker(child, await child.ReadyAsync(cancellationToken).ConfigureAwait(false), last);
        }
        catch
        {
            last.Dispose();
            if (child is not null)
            {
                await child.DisposeAsync().ConfigureAwait(false);
            }
            throw;
        }
    }

    /// <summary>Creates a topic, with configs such as <c>cleanup.policy</c>, and returns its name.</summary>
    public Task<string> TopicAsync(
        string name, int partitions = 1, int? replicas = null, IReadOnlyDictionary<string, string>? settings = null,
        CancellationToken cancellationToken = default) =>
        TopicAsync(name, keep: false, partitions, replicas, settings, cancellationToken);

    /// <summary>The same. With <paramref name="keep"/>, an existing topic is left unchanged instead of failing.</summary>
    public async Task<string> TopicAsync(
        string name, bool keep, int partitions = 1, int? replicas = null, IReadOnlyDictionary<string, string>? settings = null,
        CancellationToken cancellationToken = default)
    {
        var own = new JsonObject(settings?.Select(of => KeyValuePair.Create(of.Key, (JsonNode?)of.Value)) ?? []);
        JsonObject asked = new() { ["name"] = name, ["partitions"] = partitions, ["replicas"] = replicas, ["settings"] = own, ["keep"] = keep };
        await channel.AskAsync("topic", asked, cancellationToken).ConfigureAwait(false);
        return name;
    }

    /// <summary>Injects a fault into matching requests.</summary>
    /// <example><code>await broker.FaultAsync(new() { Api = "Produce", Error = "NOT_LEADER_OR_FOLLOWER", Times = 2 });</code></example>
    public async Task<FaultHandle> FaultAsync(Fault fault, CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(fault);
        var made = await channel.AskAsync("fault", fault.WithEffects(), cancellationToken).ConfigureAwait(false);
        return new FaultHandle(channel, made.GetProperty("fault").GetInt64());
    }

    /// <summary>Returns the matching requests, after waiting until <paramref name="wait"/> of them have a response.</summary>
    public async Task<IReadOnlyList<SeenRequest>> SeenAsync(
        Which? which = null, int? wait = null, TimeSpan? within = null, CancellationToken cancellationToken = default)
    {
        var asked = (which ?? new Which()).Parameters();
        asked["wait"] = wait;
        asked["within"] = Json.Span(within);
        var answer = await channel.AskAsync("seen", asked, cancellationToken).ConfigureAwait(false);
        return answer.List("requests", SeenRequest.Of);
    }

    /// <summary>Waits until a group's members have their partitions and fetch them; with <c>lag: 0</c> until these are read to the end.</summary>
    /// <remarks>Warns on <see cref="Console.Error"/> if a member does not fetch.</remarks>
    public async Task<IReadOnlyList<Member>> SettledAsync(
        string group, int? members = null, long? lag = null, TimeSpan? within = null, CancellationToken cancellationToken = default)
    {
        JsonObject asked = new() { ["group"] = group, ["members"] = members, ["lag"] = lag, ["within"] = Json.Span(within) };
        var answer = await channel.AskAsync("settled", asked, cancellationToken).ConfigureAwait(false);
        if (answer.TryGetProperty("warning", out var warning) && warning.GetString() is { } text)
        {
            await Console.Error.WriteLineAsync($"ottla: {text}").ConfigureAwait(false);
        }
        return answer.List("members", Member.Of);
    }

    /// <summary>Begins a rebalance now.</summary>
    public Task RebalanceAsync(string group, CancellationToken cancellationToken = default) =>
        channel.AskAsync("rebalance", new() { ["group"] = group }, cancellationToken);

    /// <summary>Makes a broker the leader of a partition.</summary>
    public Task LeadAsync(string topic, int partition, int broker, CancellationToken cancellationToken = default) =>
        channel.AskAsync("lead", new() { ["topic"] = topic, ["partition"] = partition, ["broker"] = broker }, cancellationToken);

    /// <summary>
    /// Runs now what would be due after the given time: a topic's retention and compaction, a client's session
    /// expiry, or a transaction's timeout, which fences its producer. The clock does not change.
    /// </summary>
    /// <example><code>await broker.LaterAsync(TimeSpan.FromDays(8), topic: "orders");</code></example>
    public Task LaterAsync(
        TimeSpan span, string? topic = null, string? client = null, string? transaction = null,
        CancellationToken cancellationToken = default)
    {
        JsonObject asked = new() { ["span"] = Json.Span(span), ["topic"] = topic, ["client"] = client, ["transaction"] = transaction };
        return channel.AskAsync("later", asked, cancellationToken);
    }

    /// <summary>One of the brokers, by its node id: 1 and up.</summary>
    public Node Node(int number = 1) => new(channel, number);

    /// <summary>Snapshots the brokers' data.</summary>
    public Task SaveAsync(string name = "", CancellationToken cancellationToken = default) =>
        channel.AskAsync("save", new() { ["name"] = name }, cancellationToken);

    /// <summary>Restores a snapshot. The addresses stay the same.</summary>
    public Task LoadAsync(string name = "", CancellationToken cancellationToken = default) =>
        channel.AskAsync("load", new() { ["name"] = name }, cancellationToken);

    /// <summary>Removes all faults and clears the request history. Call it after each test that shares a broker.</summary>
    /// <exception cref="OttlaException">A fault was never hit, so its test has not tested it.</exception>
    public Task EndTestAsync(CancellationToken cancellationToken = default) => EndTestAsync(null, cancellationToken);

    /// <summary>Kills the broker and discards its data.</summary>
    /// <exception cref="OttlaException">A fault was never hit. Where the test threw before, that is the inner exception.</exception>
    public async ValueTask DisposeAsync()
    {
        if (Interlocked.Exchange(ref disposed, 1) == 1)
        {
            return;
        }
        last.Dispose();
        try
        {
            if (!child.HasEnded)
            {
                await EndTestAsync(last.Thrown, CancellationToken.None).ConfigureAwait(false);
            }
        }
        finally
        {
            channel.Dispose();
            await child.DisposeAsync().ConfigureAwait(false);
            // A killed broker cannot remove its tables.
            if (Directory.Exists(temporaryDirectory))
            {
                Directory.Delete(temporaryDirectory, recursive: true);
            }
        }
    }

    private async Task EndTestAsync(Exception? before, CancellationToken cancellationToken)
    {
        var neverHit = (await channel.AskAsync("end", [], cancellationToken).ConfigureAwait(false)).Texts("never_hit");
        if (neverHit.Count > 0)
        {
            var reason = before is null ? "" : $" (the last exception in this test: {before.Message})";
            throw new OttlaException($"never hit: {string.Join("; ", neverHit)}{reason}", before);
        }
    }

    // Formats values as Kafka does, with the invariant culture: true, 0.5.
    private static string? Plain(object value) =>
        value is bool yes ? (yes ? "true" : "false") : Convert.ToString(value, CultureInfo.InvariantCulture);
}

/// <summary>The options for starting a broker.</summary>
/// <example><code>new() { Brokers = 3, Settings = { ["num.partitions"] = 3 } }</code></example>
public sealed record BrokerOptions
{
    /// <summary>The number of brokers in the cluster.</summary>
    public int Brokers { get; init; } = 1;

    /// <summary>Broker configs, with Kafka's names.</summary>
    public IDictionary<string, object> Settings { get; init; } = new Dictionary<string, object>();

    /// <summary>Files or directories of <c>ottla apply</c>, which are applied before the broker is ready.</summary>
    public IReadOnlyList<string> Apply { get; init; } = [];
}
