// Records a test's last exception. A test that fails early leaves faults unhit, and the exception that
// DisposeAsync throws for them would hide the failure. So it gets the recorded one as its inner exception.
using System.Runtime.ExceptionServices;

namespace Ottla;

internal sealed class LastException : IDisposable
{
    // True in the async flow that created this object, and false in parallel tests.
    private readonly AsyncLocal<bool> inTest = new() { Value = true };

    public LastException() => AppDomain.CurrentDomain.FirstChanceException += Note;

    /// <summary>The last exception thrown, even if the test caught it.</summary>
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
