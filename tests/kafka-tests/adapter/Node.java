package ottla.adapter;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.lang.ProcessBuilder.Redirect;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.server.ServerSocketFactory;
import ottla.launcher.RunningTest;

/** Starts and stops the `ottla serve` process of one node, and reports a panic, an exit or a hang as a crash. */
public final class Node {
    private static final int START_SECONDS = 60;
    private static final int STOP_SECONDS = 45;
    private static final Object SPAWN_LOCK = new Object();
    private static final List<String> JAVA_SECURITY_FILES =
        List.of("java.security.auth.login.config", "java.security.krb5.conf");

    private final RunningTest test = RunningTest.current();
    private final KafkaConfig config;
    private final Cluster cluster;
    private final CompletableFuture<Map<Integer, InetSocketAddress>> voters;
    private final Listeners listeners;
    private final String httpAddress = "127.0.0.1:" + Ports.next();
    private volatile Process process;
    private volatile boolean ready;
    /** Stays set if a test's timeout interrupts the wait for the process to exit. */
    private boolean signalled;
    private boolean testHasEnded;

    private Node(
            KafkaConfig config, Cluster cluster, CompletableFuture<Map<Integer, InetSocketAddress>> voters,
            ServerSocketFactory sockets) {
        this.config = config;
        this.cluster = cluster;
        this.voters = voters;
        listeners = new Listeners(config, sockets);
    }

    public static Node create(
            KafkaConfig config, String clusterId, CompletableFuture<Map<Integer, InetSocketAddress>> voters,
            ServerSocketFactory sockets) {
        var settings = new HashMap<>(config.originals());
        // Tests read this setting to choose their request versions, and Ottla serves only released ones.
        settings.put("unstable.api.versions.enable", "false");
        var node = new Node(new KafkaConfig(settings, false), Cluster.withId(clusterId), voters, sockets);
        node.cluster.nodes.add(node);
        node.test.closeAtEnd(node::endTest);
        return node;
    }

    public KafkaConfig config() { return config; }
    public String clusterId() { return cluster.id; }
    public boolean isReady() { return ready; }
    public int port(ListenerName listener) { return listeners.port(listener.value()); }
    public CompletableFuture<Integer> firstPort() { return listeners.firstPort; }
    public void setBootstrapMetadata(BootstrapMetadata bootstrap) { cluster.bootstrap = bootstrap; }
    String httpAddress() { return httpAddress; }

    /** Sends a request as a super user, to this node if it is a running broker, and otherwise to any that is. */
    <T> T send(ApiMessage request, Class<T> responseType) throws IOException {
        Node broker = ready ? this : cluster.anyReadyBroker();
        try (Socket socket = broker.listeners.connectProbe()) {
            return responseType.cast(Wire.send(socket, request));
        }
    }

    /** Starts the process unless it runs: on a combined node, both roles call this. */
    public synchronized void spawn() throws Exception {
        if (process != null || testHasEnded) return;
        // Until it executes Ottla, a new process holds copies of all the JVM's sockets. Another node that
        // closed one of them meanwhile could not bind its port.
        synchronized (SPAWN_LOCK) {
            writeSettings();
            process = command().redirectOutput(file("out").toFile())
                .redirectError(Redirect.appendTo(file("log").toFile())).start();
        }
        test.reportNodeStarted();
    }

    private void writeSettings() throws Exception {
        Settings settings = new Settings(config);
        Plugins.replaceWithSettings(settings);
        listeners.configure(settings);
        Plugins.rejectRemaining(settings);
        // The harness learns the voters from the controller's listeners, so they come first.
        settings.adaptToOttla(cluster, voters.get());
        settings.put("ottla.http.listener", ThrottleMetrics.areAvailable() ? httpAddress : "");

        Files.createDirectories(test.logs());
        try (OutputStream output = Files.newOutputStream(file("properties"))) {
            settings.toProperties().store(output, null);
        }
    }

    private ProcessBuilder command() {
        var command = new ProcessBuilder(
            System.getProperty("ottla.binary"), "serve", "--print", "json", "-c", file("properties").toString());
        command.environment().keySet().removeIf(name -> name.startsWith("KAFKA_") || name.startsWith("OTTLA_"));
        // The properties may be left from an earlier test, and name files that it has deleted.
        boolean usesSasl = config.getString("listener.security.protocol.map").contains("SASL");
        for (String property : JAVA_SECURITY_FILES) {
            String path = System.getProperty(property);
            if (usesSasl && path != null && new File(path).exists()) {
                command.environment().merge("KAFKA_OPTS", " -D" + property + "=" + path, String::concat);
            }
        }
        return command;
    }

    public void startBroker() throws Exception {
        spawn();
        Instant deadline = Instant.now().plusSeconds(START_SECONDS);
        // With `--print json`, a node prints its addresses when it is ready.
        while (Files.size(file("out")) == 0) {
            for (Node node : cluster.nodes) {
                Process started = node.process;
                if (started != null && !started.isAlive() && started.exitValue() != 0) {
                    throw new IllegalStateException("a node did not start: " + node.endOfLog());
                }
            }
            if (Instant.now().isAfter(deadline)) throw new IllegalStateException("a node is not ready: " + endOfLog());
            Thread.sleep(20);
        }
        ready = true;
        cluster.setFeaturesOnce(this);
    }

    public void stop() throws IOException, InterruptedException {
        // The harnesses end a cluster on threads of their own, and then nothing needs a controlled shutdown.
        stop(Thread.currentThread().getName().matches("(kafka-cluster-test-kit|scala-execution).*"));
    }

    private synchronized void stop(boolean kill) throws IOException, InterruptedException {
        listeners.closeRelays();
        Process stopping = process;
        if (stopping == null) return;
        // A node that refuses its settings exits too, but prints no addresses.
        boolean hadStarted = Files.size(file("out")) > 0;
        if (hadStarted && !signalled && !stopping.isAlive()) reportCrash("exited with status " + stopping.exitValue());
        ready = false;
        signalled = true;
        if (kill) {
            stopping.destroyForcibly();
        } else {
            stopping.destroy();
        }
        if (!stopping.waitFor(STOP_SECONDS, TimeUnit.SECONDS)) {
            reportCrash("ignored SIGTERM for " + STOP_SECONDS + " s");
            stopping.destroyForcibly().waitFor();
        }
        process = null;
        signalled = false;
    }

    private synchronized void endTest() throws IOException, InterruptedException {
        testHasEnded = true;
        stop(true);
        if (!Files.exists(file("log"))) return;
        log().lines().filter(line -> line.contains("panicked")).findFirst().ifPresent(this::reportCrash);
    }

    private void reportCrash(String description) {
        test.reportCrash("node " + config.nodeId() + ": " + description);
    }

    private Path file(String extension) {
        return test.logs().resolve("node-" + config.nodeId() + "." + extension);
    }

    private String log() throws IOException {
        return new String(Files.readAllBytes(file("log")), StandardCharsets.UTF_8).strip();
    }

    private String endOfLog() throws IOException {
        String log = log();
        return log.substring(Math.max(0, log.length() - 300));
    }
}
