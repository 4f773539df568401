// Sends controls to the broker as JSON over HTTP. Avoids reflection, to support ahead-of-time compilation.
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;

namespace Ottla;

internal sealed class Channel(string address) : IDisposable
{
    // No proxy and no timeout: the broker limits each wait itself.
    private readonly HttpClient client = new(new SocketsHttpHandler { UseProxy = false })
    {
        Timeout = Timeout.InfiniteTimeSpan,
        DefaultRequestHeaders = { ConnectionClose = true },
    };

    public async Task<JsonElement> AskAsync(string control, JsonObject parameters, CancellationToken cancellationToken)
    {
        using var body = new StringContent(parameters.ToJsonString(), Encoding.UTF8, "application/json");
        using var response = await client.PostAsync($"{address}/{control}", body, cancellationToken).ConfigureAwait(false);
        var answer = JsonElement.Parse(await response.Content.ReadAsByteArrayAsync(cancellationToken).ConfigureAwait(false));
        return response.IsSuccessStatusCode ? answer : throw new OttlaException($"{control}: {answer.Text("error")}");
    }

    public void Dispose() => client.Dispose();
}

internal static class Json
{
    /// <summary>In milliseconds.</summary>
    public static long? Span(TimeSpan? span) => span is { } given ? (long)Math.Ceiling(given.TotalMilliseconds) : null;

    public static string Text(this JsonElement of, string name) => of.GetProperty(name).GetString()!;

    public static IReadOnlyList<string> Texts(this JsonElement of, string name) => of.List(name, text => text.GetString()!);

    public static IReadOnlyList<T> List<T>(this JsonElement of, string name, Func<JsonElement, T> read) =>
        [.. of.GetProperty(name).EnumerateArray().Select(read)];
}
