package ottla.launcher;

import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** The test that this JVM is running. The adapter registers its processes here, so that none outlives the test. */
public final class RunningTest {
    private static volatile RunningTest current;

    private final String name;
    private final long startNanos = System.nanoTime();
    private final List<AutoCloseable> resources = new CopyOnWriteArrayList<>();
    private final List<String> crashes = new CopyOnWriteArrayList<>();
    private volatile boolean hasStartedNode;

    private RunningTest(String name) {
        this.name = name;
    }

    static void begin(String name) {
        current = new RunningTest(name);
    }

    /** Null between tests. */
    public static RunningTest current() {
        return current;
    }

    public String name() {
        return name;
    }

    /** The folder for the nodes' settings and logs. It is deleted if the test passes. */
    public Path logs() {
        return Path.of(System.getProperty("ottla.logs"), name.replaceAll("[^\\w.#=-]+", "_"));
    }

    public void closeAtEnd(AutoCloseable resource) {
        resources.add(resource);
    }

    /** Fails the run, whatever the test's own result and even if the test is an expected failure. */
    public void reportCrash(String description) {
        crashes.add(description);
    }

    public void reportNodeStarted() {
        hasStartedNode = true;
    }

    /** Whether the test was meant for Ottla but never reached it, so that its passing proves nothing. */
    boolean hasBypassedOttla() {
        return System.getProperty("ottla.binary") != null && !hasStartedNode;
    }

    double seconds() {
        return Math.round((System.nanoTime() - startNanos) / 1e8) / 10.0;
    }

    /** Closes the test's resources, and returns the crashes. */
    List<String> end() {
        current = null;
        for (AutoCloseable resource : resources) {
            try {
                resource.close();
            } catch (Exception error) {
                crashes.add("cleanup failed: " + error);
            }
        }
        return crashes;
    }
}
