// The schema registry of a test's broker.
using System.Text;

static class Schemas
{
    public static readonly Test[] All = [new("a schema is registered and read", RegisterAndRead), new("the registry can be off", Off)];

    private static async Task RegisterAndRead()
    {
        await using var broker = await Broker.StartAsync();
        using var client = new HttpClient();
        using var schema = new StringContent("""{"schema": "\"string\""}""", Encoding.UTF8, "application/json");
        var versions = $"{broker.SchemaRegistry}/subjects/orders-value/versions";
        using var registered = await client.PostAsync(versions, schema);
        registered.EnsureSuccessStatusCode();
        Equal("\"string\"", await client.GetStringAsync($"{versions}/latest/schema"));
    }

    private static async Task Off()
    {
        await using var broker = await Broker.StartAsync(new BrokerOptions { Settings = { ["ottla.schema.registry.listener"] = "" } });
        Equal(("", 0), (broker.SchemaRegistry, broker.SchemaRegistries.Count));
    }
}
