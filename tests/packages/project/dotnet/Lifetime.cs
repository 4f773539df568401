// Tests that a broker starts and stops with its test.
using System.Globalization;

static class Lifetime
{
    public static readonly Test[] All =
    [
        new("a fault that was never hit fails its test", NeverHit),
        new("and does not hide why the test ended", FailedBefore),
        new("settings are written as Kafka reads them", Settings),
        new("a broker that does not start says why", NoStart),
        new("a broker outlives the thread that started it", OtherThread),
    ];

    /// <summary>The ids of all processes that this one has started and not waited for.</summary>
    public static IEnumerable<string> Children() =>
        Directory.GetDirectories("/proc").Select(folder => Path.GetFileName(folder)).Where(id => id.All(char.IsDigit) && IsChild(id));

    private static bool IsChild(string id)
    {
        try
        {
            return File.ReadLines($"/proc/{id}/status").Contains($"PPid:\t{Environment.ProcessId}");
        }
        catch (IOException)
        {
            // The /proc entry has disappeared meanwhile.
            return false;
        }
    }

    private static async Task NeverHit()
    {
        var broker = await Broker.StartAsync();
        await broker.FaultAsync(new() { Api = "Produce", Disconnect = true });
        await (await broker.FaultAsync(new() { Api = "Fetch", Silence = true })).RemoveAsync();
        var told = await Throws<OttlaException>(async () => await broker.DisposeAsync());
        Contains("never hit: Produce: disconnect; Fetch: silence", told.Message);
        // Exceptions of parallel tests are not reported.
        Equal(null, told.InnerException);
        await broker.DisposeAsync();
    }

    private static async Task FailedBefore()
    {
        var told = await Throws<OttlaException>(async () =>
        {
            await using var broker = await Broker.StartAsync();
            await broker.FaultAsync(new() { Api = "Produce", Disconnect = true });
            throw new InvalidOperationException("the shop is closed");
        });
        Equal("the shop is closed", told.InnerException?.Message);
    }

    private static async Task Settings()
    {
        CultureInfo.CurrentCulture = new CultureInfo("") { NumberFormat = { NumberDecimalSeparator = "," } };
        await using var broker = await Broker.StartAsync(new BrokerOptions
        {
            Settings = { ["num.partitions"] = 3, ["auto.create.topics.enable"] = true, ["log.cleaner.min.cleanable.ratio"] = 0.25 },
        });
        await Kcat.Produce(broker, "a", "-p2");
        using var web = new HttpClient(new SocketsHttpHandler { UseProxy = false });
        Contains("ottla_", await web.GetStringAsync($"{broker.Http}/metrics"));
    }

    private static async Task NoStart()
    {
        await Refused("num.partitions", () => Broker.StartAsync(new BrokerOptions { Settings = { ["num.partitions"] = "many" } }));
        await Throws<OperationCanceledException>(() => Broker.StartAsync(new CancellationToken(canceled: true)));
    }

    private static async Task OtherThread()
    {
        Task<Broker>? starting = null;
        var thread = new Thread(() => (starting = Broker.StartAsync()).Wait());
        thread.Start();
        thread.Join();
        await using var broker = await starting!;
        // Longer than the broker takes to notice that its parent is gone.
        await Task.Delay(600);
        await Kcat.Produce(broker, "a");
    }
}
