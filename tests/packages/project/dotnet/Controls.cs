// The effects of controls on librdkafka that the common cases leave out, and cancellation.
using System.Diagnostics;

static class Controls
{
    private static readonly Which Produce = new() { Api = "Produce" };
    private static readonly TimeSpan Moment = TimeSpan.FromMilliseconds(200);

    public static readonly Test[] All =
    [
        new("a group settles, rebalances and loses a member", Group),
        new("what a client sent", Sent),
        new("a request is late, or never answered", Late),
        new("a frozen broker answers once it is started", Frozen),
        new("a disk that is full or fails takes nothing", Disks),
        new("what makes no sense or takes too long is told", Nonsense),
    ];

    private static async Task Group()
    {
        await using var broker = await Broker.StartAsync();
        await broker.TopicAsync("orders", partitions: 2);
        await Kcat.Produce(broker, "a");
        string[] quick = ["-Xheartbeat.interval.ms=50", "-Xauto.commit.interval.ms=50", "-Xauto.offset.reset=earliest"];
        var commits = await broker.FaultAsync(new() { Api = "OffsetCommit", Group = "shop", Hold = true });
        using var consumer = new Kcat(broker, [.. quick, "-Xclient.id=till", "-G", "shop", "orders"]);
        var member = (await broker.SettledAsync("shop", members: 1)).Single();
        Equal("till: orders-0 orders-1", $"{member.Client}: {string.Join(' ', member.Partitions.Order())}");
        await commits.WaitAsync();
        await Refused("shop", () => broker.SettledAsync("shop", members: 2, within: Moment));
        await Refused("shop", () => broker.SettledAsync("shop", lag: 0, within: Moment));
        await commits.ReleaseAsync();
        await broker.SettledAsync("shop", lag: 0);

        var syncs = new Which { Api = "SyncGroup", Group = "shop", Client = "till" };
        var before = await broker.SeenAsync(syncs);
        Equal("shop", before[0].Groups.Single());
        await broker.RebalanceAsync("shop");
        await broker.SeenAsync(syncs, wait: before.Count + 1);
        await broker.SettledAsync("shop", members: 1);

        await Refused("longer than", () => broker.LaterAsync(Moment, client: "till"));
        before = await broker.SeenAsync(syncs);
        await broker.LaterAsync(TimeSpan.FromHours(1), client: "till");
        await broker.SeenAsync(syncs, wait: before.Count + 1);
    }

    private static async Task Sent()
    {
        await using var broker = await Broker.StartAsync();
        await broker.TopicAsync("orders", 2, settings: new Dictionary<string, string> { ["max.message.bytes"] = "200" });
        await Kcat.Produce(broker, [0xff, 0xfe], "-p1", "-kalice", "-Hshop=north", "-Xacks=1", "-Xclient.id=till");
        var sent = (await broker.SeenAsync(Produce, wait: 1)).Single();
        Equal(("Produce", "till", "orders", 1, true, null), (sent.Api, sent.Client, sent.Topics.Single(), sent.Acks, sent.Answered, sent.Error));
        Equal(0, (int)(DateTimeOffset.UtcNow - sent.At).TotalHours);
        var record = sent.Records.Single();
        Equal(("orders", 1, "alice", "FFFE"), (record.Topic, record.Partition, record.KeyText, Convert.ToHexString(record.Value!)));
        Equal(true, record.Headers["shop"].SequenceEqual("north"u8));

        await Throws<IOException>(() => Kcat.Produce(broker, new string('x', 300)));
        sent = (await broker.SeenAsync(Produce, wait: 2))[1];
        Equal(("MESSAGE_TOO_LARGE", null), (sent.Error, sent.Records.Single().Key));

        await Kcat.Produce(broker, "a", "-Xtransactional.id=copier");
        Equal("copier", (await broker.SeenAsync(new() { Transaction = "copier" }))[^1].Transactions.Single());
        await Refused("copier", () => broker.LaterAsync(TimeSpan.FromHours(1), transaction: "copier"));
    }

    private static async Task Late()
    {
        await using var broker = await Broker.StartAsync();
        await broker.TopicAsync("orders");
        await broker.FaultAsync(new() { Api = "Produce", Delay = 3 * Moment });
        var clock = Stopwatch.StartNew();
        await Kcat.Produce(broker, "a");
        Equal(true, clock.Elapsed >= 3 * Moment);

        var silence = await broker.FaultAsync(new() { Api = "Produce", Silence = true });
        var sending = Kcat.Produce(broker, "b", "-Xmessage.timeout.ms=2000");
        await silence.WaitAsync();
        await Throws<IOException>(() => sending);
    }

    private static async Task Frozen()
    {
        await using var broker = await Broker.StartAsync();
        await broker.TopicAsync("orders");
        await broker.Node().FreezeAsync();
        var sending = Kcat.Produce(broker, "a");
        await Throws<TimeoutException>(() => sending.WaitAsync(2 * Moment));
        await broker.Node().StartAsync();
        await sending;
    }

    private static async Task Disks()
    {
        foreach (var health in new[] { Disk.Full, Disk.Failing })
        {
            await using var broker = await Broker.StartAsync();
            await broker.TopicAsync("orders");
            await Kcat.Produce(broker, "a");
            await broker.Node().DiskAsync(health);
            await Throws<IOException>(() => Kcat.Produce(broker, "b", "-Xretries=0"));
        }
    }

    private static async Task Nonsense()
    {
        await using var broker = await Broker.StartAsync();
        await Refused("Kafka has no error", () => broker.FaultAsync(new() { Error = "NO_SUCH_THING" }));
        await Refused("one topic, one client or one transaction", () => broker.LaterAsync(Moment));
        await Refused("0 requests within 200ms", () => broker.SeenAsync(Produce, wait: 1, within: Moment));
        using var soon = new CancellationTokenSource(Moment);
        await Throws<OperationCanceledException>(() => broker.SeenAsync(Produce, wait: 1, cancellationToken: soon.Token));

        var fault = await broker.FaultAsync(new() { Api = "Produce", Disconnect = true });
        await Refused("0 hits within 200ms, not 2", () => fault.WaitAsync(2, Moment));
        await Refused("never hit", () => broker.EndTestAsync());
    }
}
