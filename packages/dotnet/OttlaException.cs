// How the helper fails a test, with any runner.
namespace Ottla;

/// <summary>A broker did not start, or what a test asked of it makes no sense or did not happen in time.</summary>
public sealed class OttlaException(string message, Exception? innerException = null) : Exception(message, innerException);
