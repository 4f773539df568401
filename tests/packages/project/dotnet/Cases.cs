// The cases that every language's helper runs, with kcat. docs/design/tests.md describes their format.
using System.Text;
using System.Text.Json.Nodes;
using System.Text.Unicode;

sealed class Cases(Broker broker) : IDisposable
{
    // Without -E, kcat exits when its only connection is lost.
    private static readonly string[] Patient = ["-E", "-Xenable.idempotence=true", "-Xmessage.timeout.ms=30000", "-Xclient.id=shop"];
    private static readonly string[] Quick = ["-Xheartbeat.interval.ms=50", "-Xauto.commit.interval.ms=50", "-Xauto.offset.reset=earliest"];

    private readonly List<FaultHandle> faults = [];
    // The current step's parameters. Reading one removes it, so that an unused one is noticed.
    private JsonObject parameters = [];
    private Task sending = Task.CompletedTask;
    private Kcat? consumer;
    private string? table;

    public static IEnumerable<Test> All() =>
        JsonNode.Parse(File.ReadAllText("cases.json"))!.AsArray().Select(one => new Test((string)one!["name"]!, () => Run(one)));

    public void Dispose() => consumer?.Dispose();

    private static async Task Run(JsonNode one)
    {
        var settings = (one["settings"]?.AsObject() ?? []).ToDictionary(setting => setting.Key, setting => (object)(string)setting.Value!);
        var broker = await Broker.StartAsync(new BrokerOptions { Brokers = (int?)one["brokers"] ?? 1, Settings = settings });
        using var run = new Cases(broker);
        await using (broker)
        {
            foreach (var step in one["do"]!.AsArray())
            {
                await run.Expect(step!.AsArray());
            }
        }
        Equal(false, Directory.Exists(run.table));
    }

    private async Task Expect(JsonArray step)
    {
        var (name, expected) = ((string)step[0]!, step.ElementAtOrDefault(2));
        parameters = step[1]!.DeepClone().AsObject();
        if (expected is JsonObject fields && fields["fails"] is { } part)
        {
            var error = await Throws<Exception>(() => Step(name));
            // kcat prints an error's description, such as "Topic authorization failed".
            Contains((string)part!, error is IOException ? error.Message.ToUpperInvariant().Replace(' ', '_') : error.Message);
        }
        else if (await Step(name) is var found && expected is not null && !Matches(expected, found))
        {
            throw new Exception($"{step.ToJsonString()} gave {found?.ToJsonString()}");
        }
        Equal("{}", parameters.ToJsonString());
    }

    private static bool Matches(JsonNode? expected, JsonNode? found) => (expected, found) switch
    {
        (JsonObject fields, JsonObject all) => fields.All(field => all.ContainsKey(field.Key) && Matches(field.Value, all[field.Key])),
        (JsonArray items, JsonArray all) when items.LastOrDefault()?.ToString() == "..." =>
            all.Count >= items.Count - 1 && items.SkipLast(1).Zip(all, Matches).All(isMatch => isMatch),
        (JsonArray items, JsonArray all) => all.Count == items.Count && items.Zip(all, Matches).All(isMatch => isMatch),
        _ when expected?.ToString() == ">0" => long.Parse(found!.ToString()) > 0,
        _ => expected?.ToJsonString() == found?.ToJsonString(),
    };

    private JsonNode? Take(string key)
    {
        var value = parameters[key];
        parameters.Remove(key);
        return value;
    }

    private string? Text(string key) => (string?)Take(key);

    private int? Number(string key) => (int?)Take(key);

    private bool Flag(string key) => (bool?)Take(key) ?? false;

    private FaultHandle Handle() => faults[Number("fault")!.Value - 1];

    private TimeSpan? Span(string key) => Text(key) switch
    {
        null => null,
        [.. var number, 'm', 's'] => TimeSpan.FromMilliseconds(long.Parse(number)),
        [.. var number, 'h'] => TimeSpan.FromHours(int.Parse(number)),
        [.. var number, 'd'] => TimeSpan.FromDays(int.Parse(number)),
        var other => throw new NotSupportedException(other),
    };

    private Fault Filter() => new()
    {
        Api = Text("api"), Topic = Text("topic"), Partition = Number("partition"), Group = Text("group"),
        Transaction = Text("transaction"), Client = Text("client"), Broker = Number("broker"),
    };

    private Fault FaultOf() => Filter() with
    {
        Times = Take("times")?.ToString() switch { null => 1, "any" => Fault.Always, var count => int.Parse(count) },
        Skip = Number("skip") ?? 0, Error = Text("error"), Delay = Span("delay"),
        Hold = Flag("hold"), Disconnect = Flag("disconnect"), Silence = Flag("silence"), After = Flag("after"),
    };

    private async Task<JsonNode?> Step(string name)
    {
        switch (name)
        {
            case "fault":
                faults.Add(await broker.FaultAsync(FaultOf()));
                return null;
            case "hits":
                var fault = Handle();
                await fault.WaitAsync(Number("wait") ?? 0, Span("within"));
                return await fault.HitsAsync();
            case "seen":
                return List(await broker.SeenAsync(Filter(), Number("wait"), Span("within")), RequestJson);
            case "settled":
                var members = await broker.SettledAsync(Text("group")!, Number("members"), Number("lag"), Span("within"));
                return List(members, member => new JsonObject { ["client"] = member.Client, ["partitions"] = Texts(member.Partitions) });
            case "addresses":
                return new JsonObject
                {
                    ["brokers"] = broker.Brokers.Count, ["schema_registries"] = broker.SchemaRegistries.Count,
                    ["iceberg_catalogs"] = broker.IcebergCatalogs.Count, ["rest_urls"] = broker.RestUrls.Count,
                };
            case "post":
                return await Post();
            case "records":
                return await Kcat.Records(broker);
            case "send":
                sending = Produce();
                return null;
            case "consume":
                consumer = new Kcat(broker, [.. Quick, "-Xclient.id=till", "-G", "billing", "orders"]);
                return null;
            default:
                await Act(name);
                return null;
        }
    }

    private Task Act(string name) => name switch
    {
        "release" => Handle().ReleaseAsync(),
        "remove" => Handle().RemoveAsync(),
        "rebalance" => broker.RebalanceAsync(Text("group")!),
        "lead" => broker.LeadAsync(Text("topic")!, Number("partition")!.Value, Number("broker")!.Value),
        "later" => broker.LaterAsync(Span("span")!.Value, Text("topic"), Text("client"), Text("transaction")),
        "broker" => (broker.Node(Number("broker")!.Value), Text("act")) switch
        {
            (var node, "kill") => node.KillAsync(),
            (var node, "stop") => node.StopAsync(),
            (var node, "freeze") => node.FreezeAsync(),
            (var node, "start") => node.StartAsync(),
            (_, var other) => throw new NotSupportedException(other),
        },
        "disk" => broker.Node(Number("broker")!.Value).DiskAsync(Enum.Parse<Disk>(Text("health")!, ignoreCase: true)),
        "save" => broker.SaveAsync(Text("name")!),
        "load" => broker.LoadAsync(Text("name")!),
        "topic" => broker.TopicAsync(Text("name")!, Flag("keep"), Number("partitions") ?? 1, Number("replicas"),
            Take("settings")?.AsObject().ToDictionary(setting => setting.Key, setting => (string)setting.Value!)),
        "end" => broker.EndTestAsync(),
        "table" => AwaitTable(),
        "produce" => Produce(),
        "sent" => sending,
        "leave" => consumer!.Interrupt(),
        _ => throw new NotSupportedException($"the helper has no control {name}"),
    };

    private Task Produce()
    {
        var value = Text("hex") is { } hex ? Convert.FromHexString(hex) : Encoding.UTF8.GetBytes(Text("value")!);
        string[] key = Text("key") is { } text ? [$"-k{text}"] : [];
        var headers = (Take("headers")?.AsArray() ?? []).Select(header => $"-H{header![0]}={header[1]}");
        return Kcat.Produce(broker, value, [.. Patient, $"-p{Number("partition") ?? 0}", .. key, .. headers]);
    }

    private async Task<int> Post()
    {
        using var client = new HttpClient();
        using var body = new StringContent("""{"records": [{"value": 1}]}""", Encoding.UTF8, "application/vnd.kafka.json.v2+json");
        using var response = await client.PostAsync($"{broker.RestUrl}/topics/orders", body);
        return (int)response.StatusCode;
    }

    private async Task AwaitTable()
    {
        using var client = new HttpClient();
        for (var deadline = DateTime.UtcNow.AddMinutes(1); table is null && DateTime.UtcNow < deadline; await Task.Delay(50))
        {
            using var response = await client.GetAsync($"{broker.IcebergCatalog}/v1/namespaces/kafka/tables/orders");
            var location = (string?)JsonNode.Parse(await response.Content.ReadAsStringAsync())!["metadata"]?["location"];
            table = location is null ? null : new Uri(location).LocalPath;
        }
        Equal(true, Directory.Exists(table));
    }

    private static JsonArray List<T>(IEnumerable<T> items, Func<T, JsonNode?> convert) => new([.. items.Select(convert)]);

    private static JsonArray Texts(IEnumerable<string> texts) => List(texts, text => text);

    private static JsonNode? BytesJson(byte[]? data) => data switch
    {
        null => null,
        _ when Utf8.IsValid(data) => (JsonNode)Encoding.UTF8.GetString(data),
        _ => new JsonObject { ["base64"] = Convert.ToBase64String(data) },
    };

    private static JsonObject RecordJson(SeenRecord record) => new()
    {
        ["topic"] = record.Topic, ["partition"] = record.Partition, ["key"] = BytesJson(record.Key), ["value"] = BytesJson(record.Value),
        ["headers"] = new JsonObject(record.Headers.Select(header => KeyValuePair.Create(header.Key, BytesJson(header.Value)))),
        ["header_list"] = List(record.HeaderList, header => new JsonObject { ["name"] = header.Key, ["value"] = BytesJson(header.Value) }),
    };

    private static JsonObject RequestJson(SeenRequest request) => new()
    {
        ["api"] = request.Api, ["version"] = request.Version, ["at"] = request.At.ToUnixTimeMilliseconds(), ["broker"] = request.Broker,
        ["client"] = request.Client, ["topics"] = Texts(request.Topics), ["groups"] = Texts(request.Groups),
        ["transactions"] = Texts(request.Transactions), ["acks"] = request.Acks, ["answered"] = request.Answered,
        ["error"] = request.Error, ["records"] = List(request.Records, RecordJson),
    };
}
