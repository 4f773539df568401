// What a broker tells a test: requests with their records, and a group's members.
using System.Text;
using System.Text.Json;

namespace Ottla;

/// <summary>A request as it came.</summary>
public sealed record SeenRequest
{
    /// <summary>Kafka's name, such as <c>Produce</c>.</summary>
    public required string Api { get; init; }

    /// <summary>The version of that API.</summary>
    public required int Version { get; init; }

    /// <summary>When it came.</summary>
    public required DateTimeOffset At { get; init; }

    /// <summary>The one that was asked, by its node id.</summary>
    public required int Broker { get; init; }

    /// <summary>The client id.</summary>
    public required string? Client { get; init; }

    /// <summary>The topics that it names.</summary>
    public required IReadOnlyList<string> Topics { get; init; }

    /// <summary>The groups that it names.</summary>
    public required IReadOnlyList<string> Groups { get; init; }

    /// <summary>The transactional ids that it names.</summary>
    public required IReadOnlyList<string> Transactions { get; init; }

    /// <summary>Of Produce; -1 is all.</summary>
    public required int? Acks { get; init; }

    /// <summary>What Produce brought.</summary>
    public required IReadOnlyList<SeenRecord> Records { get; init; }

    /// <summary>Whether it has its answer.</summary>
    public required bool Answered { get; init; }

    /// <summary>The first error of its answer.</summary>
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

/// <summary>A record that Produce brought.</summary>
public sealed record SeenRecord
{
    /// <summary>The topic that it is for.</summary>
    public required string Topic { get; init; }

    /// <summary>The partition that it is for.</summary>
    public required int Partition { get; init; }

    /// <summary>Null where there is none.</summary>
    public required byte[]? Key { get; init; }

    /// <summary>Null for a tombstone.</summary>
    public required byte[]? Value { get; init; }

    /// <summary>Of several with one name, the last.</summary>
    public required IReadOnlyDictionary<string, byte[]?> Headers { get; init; }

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
/// <param name="Partitions">Its own, such as <c>orders-0</c>.</param>
public sealed record Member(string Client, IReadOnlyList<string> Partitions)
{
    internal static Member Of(JsonElement member) => new(member.Text("client"), member.Texts("partitions"));
}
