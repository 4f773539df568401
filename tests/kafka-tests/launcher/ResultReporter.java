package ottla.launcher;

import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.opentest4j.TestAbortedException;

/** Turns JUnit's results into events, and keeps the stack trace of each test that does not pass. */
final class ResultReporter implements TestExecutionListener {
    private static final int MAX_MESSAGE_LENGTH = 1000;

    @Override
    public void executionSkipped(TestIdentifier identifier, String reason) {
        // One of the test's own conditions has disabled it after TestSelector chose it.
        if (RunningTest.current() != null) report(identifier, new TestAbortedException(reason));
    }

    @Override
    public void executionFinished(TestIdentifier identifier, TestExecutionResult result) {
        Throwable error = result.getThrowable().orElse(null);
        if (identifier.isTest() && RunningTest.current() != null) {
            boolean provesNothing = error == null && RunningTest.current().hasBypassedOttla();
            report(identifier, provesNothing ? new NotApplicable("the test starts no node") : error);
        } else if (error != null) {
            error.printStackTrace();
            Worker.emit(Map.of("event", "error", "message", identifier.getDisplayName() + ": " + message(error)));
        }
    }

    private static void report(TestIdentifier identifier, Throwable error) {
        // A timeout leaves the thread interrupted, which would break the cleanup and the next test.
        Thread.interrupted();
        RunningTest test = RunningTest.current();
        List<String> crashes = test.end();
        String outcome = crashes.isEmpty() ? outcome(error) : "error";
        String message = crashes.isEmpty() ? message(error) : String.join("; ", crashes);
        try {
            if (outcome.equals("pass")) {
                Utils.delete(test.logs().toFile());
            } else if (error != null) {
                var trace = new StringWriter().append(identifier.getDisplayName()).append('\n');
                error.printStackTrace(new PrintWriter(trace));
                Files.writeString(Files.createDirectories(test.logs()).resolve("trace"), trace.toString());
            }
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
        Worker.emit(Map.of(
            "event", "result", "test", test.name(), "outcome", outcome, "message", message, "seconds", test.seconds()));
    }

    private static String outcome(Throwable error) {
        if (error == null) return "pass";
        boolean needsJvmBroker = rootCause(error) instanceof NoSuchMethodError;
        return needsJvmBroker || error instanceof TestAbortedException ? "not-applicable" : "fail";
    }

    /** The error and its root cause on one line, without package names. */
    private static String message(Throwable error) {
        if (error == null) return "";
        Throwable cause = rootCause(error);
        String text = error.toString().contains(cause.toString()) ? error.toString() : error + ", caused by " + cause;
        if (cause instanceof NoSuchMethodError) text = cause.getMessage();
        text = text.replaceAll("\\b(org|java)\\.([a-z0-9]+\\.)+", "").replaceAll("\\s+", " ");
        return text.substring(0, Math.min(text.length(), MAX_MESSAGE_LENGTH)).strip();
    }

    private static Throwable rootCause(Throwable error) {
        return error.getCause() == null ? error : rootCause(error.getCause());
    }
}
