// The cases that every language's helper runs, with kcat.
using System.Text.Json.Nodes;

static class Cases
{
    // Without -E, kcat exits when its only connection is lost.
    private static readonly string[] Patient = ["-E", "-Xenable.idempotence=true", "-Xmessage.timeout.ms=30000"];

    public static IEnumerable<Test> All() =>
        JsonNode.Parse(File.ReadAllText("cases.json"))!.AsArray().Select(one => new Test((string)one!["name"]!, () => Run(one)));

    private static async Task Run(JsonNode one)
    {
        await using var broker = await Broker.StartAsync();
        await broker.TopicAsync("orders");
        (Fault? fault, FaultHandle? made) = (null, null);
        foreach (var step in one["do"]!.AsArray())
        {
            var (name, value) = ((string)step![0]!, step[1]!);
            if (name == "fault")
            {
                made = await broker.FaultAsync(fault = FaultOf(value));
                continue;
            }
            await ((name, (string)value!) switch
            {
                ("produce", var text) => Kcat.Produce(broker, text, Patient),
                ("refused", var text) => IsRefused(broker, text, fault!.Error!),
                ("broker", "kill") => broker.Node().KillAsync(),
                ("broker", "start") => broker.Node().StartAsync(),
                ("disk", var health) => broker.Node().DiskAsync(Enum.Parse<Disk>(health, ignoreCase: true)),
                ("later", var span) => broker.LaterAsync(SpanOf(span), topic: "orders"),
                ("save", var state) => broker.SaveAsync(state),
                ("load", var state) => broker.LoadAsync(state),
                var other => throw new NotSupportedException($"{other}"),
            });
        }
        Equal((int?)one["hits"], made is null ? null : await made.HitsAsync());
        Equal((int)one["records"]!, await Kcat.Records(broker));
    }

    // kcat prints an error's description, such as "Topic authorization failed".
    private static async Task IsRefused(Broker broker, string value, string error)
    {
        var told = await Throws<IOException>(() => Kcat.Produce(broker, value));
        Contains(error, told.Message.ToUpperInvariant().Replace(' ', '_'));
    }

    private static Fault FaultOf(JsonNode given) => given.AsObject().Aggregate(new Fault(), (fault, field) => field.Key switch
    {
        "api" => fault with { Api = (string?)field.Value },
        "topic" => fault with { Topic = (string?)field.Value },
        "error" => fault with { Error = (string?)field.Value },
        "times" => fault with { Times = (int)field.Value! },
        "delay" => fault with { Delay = SpanOf((string)field.Value!) },
        "disconnect" => fault with { Disconnect = (bool)field.Value! },
        "after" => fault with { After = (bool)field.Value! },
        var other => throw new NotSupportedException(other),
    });

    private static TimeSpan SpanOf(string text) => text switch
    {
        [.. var number, 'm', 's'] => TimeSpan.FromMilliseconds(long.Parse(number)),
        [.. var number, 'd'] => TimeSpan.FromDays(int.Parse(number)),
        _ => throw new NotSupportedException(text),
    };
}
