// A test runner that needs no package registry. The first argument selects the mode: `tests`, `many`
// (many parallel tests), or `holds` (keeps a number of brokers running until this process is killed).
using System.Diagnostics;

if (args is ["holds", var count])
{
    var clock = Stopwatch.StartNew();
    var address = await Task.Run(async () => (await Broker.StartAsync(new BrokerOptions { Brokers = int.Parse(count) })).Bootstrap);
    var took = clock.Elapsed;
    // Only the address is kept: the GC must not stop the broker. The pauses let the start unwind and a stop show.
    await Task.Delay(100);
    GC.Collect();
    GC.WaitForPendingFinalizers();
    await Task.Delay(200);
    Console.WriteLine(FormattableString.Invariant($"{took.TotalSeconds} {address}"));
    return Console.Read();
}

var (tests, atOnce) = args switch
{
    ["tests"] => ([.. Cases.All(), .. Controls.All, .. Lifetime.All, .. Schemas.All], 4),
    ["many"] => (Many.All.ToArray(), Many.AtOnce),
    _ => throw new ArgumentException("say tests, many or holds"),
};
var failed = 0;
await Parallel.ForEachAsync(tests, new ParallelOptions { MaxDegreeOfParallelism = atOnce }, async (test, cancellation) =>
{
    try
    {
        await test.Run().WaitAsync(TimeSpan.FromMinutes(2), cancellation);
    }
    catch (Exception error)
    {
        Interlocked.Increment(ref failed);
        Console.WriteLine($"FAILED {test.Name}: {error}");
    }
});
// While this process runs, only the helper stops brokers.
Equal("", string.Join(' ', Lifetime.Children()));
Console.WriteLine($"{tests.Length - failed} of {tests.Length} passed");
return failed == 0 ? 0 : 1;

record Test(string Name, Func<Task> Run);
