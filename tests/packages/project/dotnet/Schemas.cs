// The schema registry of a test's broker.
using System.Text;

static class Schemas
{
    public static readonly Test[] All =
        [new("a schema is registered and read", RegisterAndRead), new("a file is applied", Apply), new("the registry can be off", Off)];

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

    private static async Task Apply()
    {
        await File.WriteAllTextAsync("declared.yaml", "schemas: [{subject: declared, type: json, schema: '{}'}]");
        await using var broker = await Broker.StartAsync(new BrokerOptions { Apply = ["declared.yaml"] });
        using var client = new HttpClient();
        Equal("""["declared"]""", await client.GetStringAsync($"{broker.SchemaRegistry}/subjects"));
    }

    private static async Task Off()
    {
        await using var broker = await Broker.StartAsync(new BrokerOptions { Settings = { ["ottla.schema.registry.listener"] = "" } });
        Equal(("", 0), (broker.SchemaRegistry, broker.SchemaRegistries.Count));
    }
}
