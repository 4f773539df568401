// The results of controls: recorded requests with their records, and a group's members.
using System.Text;
using System.Text.Json;

namespace Ottla;

/// <summary>A request that a broker received.</summary>
public sealed record SeenRequest
{
    /// <summary>Kafka's name, such as <c>Produce</c>.</summary>
    public required string Api { get; init; }

    /// <summary>The version of that API.</summary>
    public required int Version { get; init; }

    /// <summary>When the request arrived.</summary>
    public required DateTimeOffset At { get; init; }

    /// <summary>The node id of the broker that received the request.</summary>
    public required int Broker { get; init; }

    /// <summary>The client id.</summary>
    public required string? Client { get; init; }

    /// <summary>The topics that it names.</summary>
    public required IReadOnlyList<string> Topics { get; init; }

    /// <summary>The groups that it names.</summary>
    public required IReadOnlyList<string> Groups { get; init; }

    /// <summary>The transactional ids that it names.</summary>
    public required IReadOnlyList<string> Transactions { get; init; }

    /// <summary>The acks of a Produce request; -1 is all.</summary>
    public required int? Acks { get; init; }

    /// <summary>The records of a Produce request.</summary>
    public required IReadOnlyList<SeenRecord> Records { get; init; }

    /// <summary>Whether the broker has responded.</summary>
    public required bool Answered { get; init; }

    /// <summary>The first error in the response.</summary>
    public required string? Error { get; init; }

    internal static SeenRequest Of(JsonElement seen) => new()
    {
        Api = seen.Text("api"),
        Version = seen.GetProperty("version").GetInt32(),
        At = DateTimeOffset.FromUnixTimeMilliseconds(seen.GetProperty("at").GetInt64()),
        Broker = seen.GetProperty("broker").GetInt32(),
        Client = seen.GetProperty("client").GetString(),
        Topics = seen.Texts("topics"),
        Groups = seen.Texts("groups"),
        Transactions = seen.Texts("transactions"),
        Acks = seen.GetProperty("acks") is { ValueKind: JsonValueKind.Number } acks ? acks.GetInt32() : null,
        Records = seen.List("records", SeenRecord.Of),
        Answered = seen.GetProperty("answered").GetBoolean(),
        Error = seen.GetProperty("error").GetString(),
    };
}

/// <summary>A record in a Produce request.</summary>
public sealed record SeenRecord
{
    /// <summary>The record's topic.</summary>
    public required string Topic { get; init; }

    /// <summary>The record's partition.</summary>
    public required int Partition { get; init; }

    /// <summary>Null if the record has no key.</summary>
    public required byte[]? Key { get; init; }

    /// <summary>Null for a tombstone.</summary>
    public required byte[]? Value { get; init; }

    /// <summary>The headers. If a name repeats, the last value wins.</summary>
    public required IReadOnlyDictionary<string, byte[]?> Headers { get; init; }

    /// <summary>All headers, in order.</summary>
    public IReadOnlyList<KeyValuePair<string, byte[]?>> HeaderList { get; init; } = [];

    /// <summary>The key, read as UTF-8.</summary>
    public string? KeyText => Key is null ? null : Encoding.UTF8.GetString(Key);

    /// <summary>The value, read as UTF-8.</summary>
    public string? ValueText => Value is null ? null : Encoding.UTF8.GetString(Value);

    internal static SeenRecord Of(JsonElement seen) => new()
    {
        Topic = seen.Text("topic"),
        Partition = seen.GetProperty("partition").GetInt32(),
        Key = Bytes(seen.GetProperty("key")),
        Value = Bytes(seen.GetProperty("value")),
        Headers = seen.GetProperty("headers").EnumerateObject().ToDictionary(header => header.Name, header => Bytes(header.Value)),
        // OTTLA_PROGRAM may name a release that has no list.
        HeaderList = seen.TryGetProperty("header_list", out _)
            ? seen.List("header_list", header => KeyValuePair.Create(header.Text("name"), Bytes(header.GetProperty("value"))))
            : [.. seen.GetProperty("headers").EnumerateObject().Select(header => KeyValuePair.Create(header.Name, Bytes(header.Value)))],
    };

    private static byte[]? Bytes(JsonElement of) => of.ValueKind switch
    {
        JsonValueKind.Null => null,
        JsonValueKind.String => Encoding.UTF8.GetBytes(of.GetString()!),
        _ => of.GetProperty("base64").GetBytesFromBase64(),
    };
}

/// <summary>A member of a group that is settled.</summary>
/// <param name="Client">Its client id.</param>
/// <param name="Partitions">Its assigned partitions, such as <c>orders-0</c>.</param>
public sealed record Member(string Client, IReadOnlyList<string> Partitions)
{
    internal static Member Of(JsonElement member) => new(member.Text("client"), member.Texts("partitions"));
}
