package ottla.launcher;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Set;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * The main class of a worker JVM. It reads requests from standard input, and writes events to standard output, one
 * JSON object on each line. The event "done" ends each request.
 *
 * <p>A worker runs one test at a time, because Kafka's tests replace System.out and the JVM's login configuration.
 */
public final class Worker {
    /** Runs the given tests of a class, or lists its tests if `tests` is null. */
    record Request(String className, Set<String> tests) {}

    private static final ObjectMapper JSON = new ObjectMapper();
    private static final PrintStream EVENTS = System.out;
    private static final Map<String, String> JUNIT_SETTINGS = Map.of(
        "junit.jupiter.extensions.autodetection.enabled", "true",
        // Kafka's harness reads a test's arguments from its display name.
        "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}",
        "junit.jupiter.execution.timeout.default", "120s");

    private Worker() {}

    public static void main(String[] arguments) throws IOException {
        var requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        System.setIn(InputStream.nullInputStream());
        System.setOut(System.err);
        KeyPool.install();
        Launcher launcher = LauncherFactory.create();
        try {
            for (String line = requests.readLine(); line != null; line = requests.readLine()) {
                execute(launcher, JSON.readValue(line, Request.class));
                emit(Map.of("event", "done"));
            }
        } catch (Throwable error) {
            error.printStackTrace();
        } finally {
            // Failed tests leave threads behind that would keep the JVM alive.
            Runtime.getRuntime().halt(0);
        }
    }

    private static void execute(Launcher launcher, Request request) throws IOException, ClassNotFoundException {
        Class<?> testClass = Class.forName(request.className(), false, Worker.class.getClassLoader());
        if (!IntegrationTests.startsCluster(testClass)) return;
        TestSelector.begin(request);
        launcher.execute(
            LauncherDiscoveryRequestBuilder.request()
                .selectors(DiscoverySelectors.selectClass(testClass))
                .configurationParameters(JUNIT_SETTINGS)
                .build(),
            new ResultReporter());
    }

    static void emit(Map<String, Object> event) {
        EVENTS.writeBytes((JSON.valueToTree(event) + "\n").getBytes(StandardCharsets.UTF_8));
        EVENTS.flush();
    }
}
