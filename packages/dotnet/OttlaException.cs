// The exception that fails a test, with any test runner.
namespace Ottla;

/// <summary>A broker did not start, or a control was invalid or timed out.</summary>
public sealed class OttlaException(string message, Exception? innerException = null) : Exception(message, innerException);
