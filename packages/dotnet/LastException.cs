// The last exception in one test. A test that fails early leaves its faults unhit, and what `await using` throws about these
// takes the place of the failure: nothing tells DisposeAsync that there is one. So it is noted here, and told along.
using System.Runtime.ExceptionServices;

namespace Ottla;

internal sealed class LastException : IDisposable
{
    // True in the flow that made this and in what it calls, not in the tests beside it.
    private readonly AsyncLocal<bool> inTest = new() { Value = true };

    public LastException() => AppDomain.CurrentDomain.FirstChanceException += Note;

    /// <summary>Also one that the test has caught.</summary>
    public Exception? Thrown { get; private set; }

    public void Dispose() => AppDomain.CurrentDomain.FirstChanceException -= Note;

    private void Note(object? sender, FirstChanceExceptionEventArgs thrown)
    {
        if (inTest.Value)
        {
            Thrown = thrown.Exception;
        }
    }
}
