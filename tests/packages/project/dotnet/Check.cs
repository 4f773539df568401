// Assertions, in place of a test framework.
static class Check
{
    public static void Equal<T>(T expected, T got)
    {
        if (!EqualityComparer<T>.Default.Equals(expected, got))
        {
            throw new Exception($"{got}, not {expected}");
        }
    }

    public static void Contains(string part, string? text) => Equal(part, text?.Contains(part) == true ? part : text);

    public static async Task<T> Throws<T>(Func<Task> deed) where T : Exception
    {
        try
        {
            await deed();
        }
        catch (T thrown)
        {
            return thrown;
        }
        throw new Exception($"no {typeof(T).Name}");
    }

    public static async Task Refused(string why, Func<Task> deed) => Contains(why, (await Throws<OttlaException>(deed)).Message);
}
