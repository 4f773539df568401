package ottla;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * A Kafka-compatible broker for tests, in a process of its own, on free ports, with its data in memory.
 *
 * <p>It ends with {@link #close()}, and in any case with this JVM. Spans of time are texts such as {@code 250ms},
 * {@code 30s} or {@code 8d}.
 */
public final class Ottla implements AutoCloseable {
  private final Process process;
  private final String bootstrap;
  private final String http;
  private final List<String> schemaRegistries;
  private final List<String> icebergCatalogs;
  private final List<String> restUrls;
  private final String temporaryDirectory;
  private final String control;

  /** What a broker is started with. */
  public static final class Options {
    private final Map<String, String> settings = new TreeMap<>();
    private final List<String> files = new ArrayList<>();
    private int brokers = 1;

    /** A setting of a Kafka broker. */
    public Options setting(String key, Object value) {
      settings.put(key, String.valueOf(value));
      return this;
    }

    /** A file or directory of {@code ottla apply}, which is applied before the broker is ready. */
    public Options apply(String path) {
      files.add(path);
      return this;
    }

    /** How many brokers form the cluster. */
    public Options brokers(int count) {
      brokers = count;
      return this;
    }

    @Override
    public boolean equals(Object other) {
      return other instanceof Options of && of.brokers == brokers && of.settings.equals(settings) && of.files.equals(files);
    }

    @Override
    public int hashCode() {
      return settings.hashCode() + files.hashCode() + brokers;
    }
  }

  /** Starts a broker. */
  public static Ottla start() {
    return start(new Options());
  }

  /** Starts a broker, or several that form a cluster. */
  public static Ottla start(Options options) {
    var command = new ArrayList<>(List.of(Program.path(), "dev", "--port=0", "--print=json", "--exit-with-parent", "--control"));
    if (options.brokers > 1) {
      command.add("--brokers=" + options.brokers);
    }
    options.files.forEach(path -> command.add("--apply=" + path));
    options.settings.forEach((key, value) -> command.add("--set=" + key + "=" + value));
    try {
      var process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
      var ready = new BufferedReader(new InputStreamReader(process.getInputStream(), StandardCharsets.UTF_8)).readLine();
      if (ready == null) {
        throw new IllegalStateException("the broker did not start; it says why on stderr");
      }
      return new Ottla(process, Json.object(ready));
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  private Ottla(Process process, Map<String, Object> addresses) {
    this.process = process;
    bootstrap = (String) addresses.get("bootstrap");
    http = (String) addresses.get("http");
    schemaRegistries = Json.strings(addresses, "schema_registries");
    icebergCatalogs = Json.strings(addresses, "iceberg_catalogs");
    restUrls = Json.strings(addresses, "rest_urls");
    temporaryDirectory = (String) addresses.get("temporary_directory");
    control = (String) addresses.get("control");
  }

  /** For {@code bootstrap.servers}. */
  public String bootstrap() {
    return bootstrap;
  }

  /** The same addresses as a list. */
  public List<String> brokers() {
    return List.of(bootstrap.split(","));
  }

  /** Serves {@code /metrics}. */
  public String http() {
    return http;
  }

  /** For {@code schema.registry.url}: the first broker's schema registry. Empty if the registry is off. */
  public String schemaRegistry() {
    return schemaRegistries.isEmpty() ? "" : schemaRegistries.get(0);
  }

  /** The registry URL of every broker, for tests that stop brokers. */
  public List<String> schemaRegistries() {
    return schemaRegistries;
  }

  /** The URL of the first broker's Iceberg catalog. Empty if the catalog is off. */
  public String icebergCatalog() {
    return icebergCatalogs.isEmpty() ? "" : icebergCatalogs.get(0);
  }

  /** The catalog URL of every broker. */
  public List<String> icebergCatalogs() {
    return icebergCatalogs;
  }

  /** The URL of the first broker's REST API, which produces and fetches over HTTP. Empty if it is off. */
  public String restUrl() {
    return restUrls.isEmpty() ? "" : restUrls.get(0);
  }

  /** The REST API's URL on every broker. */
  public List<String> restUrls() {
    return restUrls;
  }

  /** Has requests go wrong: {@code fault(on("Produce").error("NOT_LEADER_OR_FOLLOWER").times(2))}. */
  public FaultHandle fault(Fault fault) {
    return new FaultHandle(this, (Number) ask("fault", fault.parameters).get("fault"));
  }

  /** The requests so far that are like this, with what {@link Fault#on} takes: {@code seen(on("Produce"))}. */
  public List<SeenRequest> seen(Fault which) {
    return SeenRequest.all(ask("seen", which.parameters));
  }

  /** The same, once so many are answered. */
  public List<SeenRequest> seen(Fault which, int wait) {
    return seen(which, Map.of("wait", wait));
  }

  /** The same, with a timeout other than 30 s. */
  public List<SeenRequest> seen(Fault which, int wait, String within) {
    return seen(which, Map.of("wait", wait, "within", within));
  }

  public List<SeenRequest> seen(Fault which, int wait, Duration within) {
    return seen(which, Map.of("wait", wait, "within", within.toMillis()));
  }

  private List<SeenRequest> seen(Fault which, Map<String, ?> waiting) {
    var asked = new TreeMap<>(which.parameters);
    asked.putAll(waiting);
    return SeenRequest.all(ask("seen", asked));
  }

  /** Waits until a group's members have their partitions and fetch them; warns on stderr if one does not fetch. */
  public void settled(String group) {
    ask("settled", Map.of("group", group));
  }

  /** Waits until a group has exactly so many members, each with its partitions. */
  public void settled(String group, int members) {
    ask("settled", Map.of("group", group, "members", members));
  }

  /** Waits until a group with members has read and committed all but so many records of each of its partitions. */
  public void settledWithLag(String group, long lag) {
    ask("settled", Map.of("group", group, "lag", lag));
  }

  /** Waits with any conditions, and gives the members: {@code settled(Settled.group("billing").members(0).lag(0))}. */
  public List<Settled.Member> settled(Settled expected) {
    return Settled.membersIn(ask("settled", expected.parameters));
  }

  /** Begins a rebalance now. */
  public void rebalance(String group) {
    ask("rebalance", Map.of("group", group));
  }

  /** Has a broker lead a partition. */
  public void lead(String topic, int partition, int broker) {
    ask("lead", Map.of("topic", topic, "partition", partition, "broker", broker));
  }

  /** Does now what retention and compaction of a topic do after so long. The clock stays. */
  public void laterForTopic(String span, String topic) {
    ask("later", Map.of("span", span, "topic", topic));
  }

  public void laterForTopic(Duration span, String topic) {
    ask("later", Map.of("span", span.toMillis(), "topic", topic));
  }

  /** Ends the sessions of a client as if it had been silent for so long. */
  public void laterForClient(String span, String client) {
    ask("later", Map.of("span", span, "client", client));
  }

  public void laterForClient(Duration span, String client) {
    ask("later", Map.of("span", span.toMillis(), "client", client));
  }

  /** Aborts a transaction as if it had been open for so long, and fences its producer. */
  public void laterForTransaction(String span, String transaction) {
    ask("later", Map.of("span", span, "transaction", transaction));
  }

  public void laterForTransaction(Duration span, String transaction) {
    ask("later", Map.of("span", span.toMillis(), "transaction", transaction));
  }

  /** The broker, or the first of several. */
  public Node broker() {
    return broker(1);
  }

  /** One of the brokers, by its node id. */
  public Node broker(int number) {
    return new Node(this, number);
  }

  /** Remembers all that the brokers hold. */
  public void save(String name) {
    ask("save", Map.of("name", name));
  }

  /** Goes back to what was saved, at the same address. */
  public void load(String name) {
    ask("load", Map.of("name", name));
  }

  /** Makes a topic; gives its name. */
  public String topic(String name, int partitions) {
    return topic(name, partitions, Map.of());
  }

  /** Makes a topic with settings such as {@code cleanup.policy}; gives its name. */
  public String topic(String name, int partitions, Map<String, String> settings) {
    ask("topic", Map.of("name", name, "partitions", partitions, "settings", settings));
    return name;
  }

  /** Makes a topic with any options; gives its name. */
  public String topic(String name, TopicOptions options) {
    var asked = new TreeMap<>(options.parameters);
    asked.put("name", name);
    asked.put("settings", options.settings);
    ask("topic", asked);
    return name;
  }

  /** Removes all faults and starts {@link #seen} anew. A fault that was never hit is an error. */
  public void endTest() {
    var neverHit = (List<?>) ask("end", Map.of()).get("never_hit");
    if (!neverHit.isEmpty()) {
      throw new AssertionError("never hit: " + neverHit);
    }
  }

  /** Ends the test as {@link #endTest()} does, and the broker at once. */
  @Override
  public void close() {
    try {
      if (process.isAlive()) {
        endTest();
      }
    } finally {
      kill();
    }
  }

  private void kill() {
    process.destroyForcibly();
    try {
      process.waitFor();
    } catch (InterruptedException error) {
      Thread.currentThread().interrupt();
    }
    removeTables();
  }

  /** A killed broker cannot do that itself. */
  private void removeTables() {
    if (temporaryDirectory == null || !Files.exists(Path.of(temporaryDirectory))) {
      return;
    }
    try (var paths = Files.walk(Path.of(temporaryDirectory))) {
      paths.sorted(Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
    } catch (IOException | UncheckedIOException error) {
      System.err.println("ottla: cannot remove " + temporaryDirectory + ": " + error);
    }
  }

  Map<String, Object> ask(String name, Map<String, ?> parameters) {
    try {
      var connection = (HttpURLConnection) URI.create(control + "/" + name).toURL().openConnection(Proxy.NO_PROXY);
      connection.setRequestMethod("POST");
      connection.setDoOutput(true);
      try (var body = connection.getOutputStream()) {
        body.write(Json.text(parameters).getBytes(StandardCharsets.UTF_8));
      }
      var refused = connection.getResponseCode() >= 400;
      try (InputStream body = refused ? connection.getErrorStream() : connection.getInputStream()) {
        var answer = Json.object(new String(body.readAllBytes(), StandardCharsets.UTF_8));
        if (refused) {
          throw new AssertionError(answer.get("error"));
        }
        if (answer.get("warning") != null) {
          System.err.println("ottla: " + answer.get("warning"));
        }
        return answer;
      }
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  /** One broker of a cluster. */
  public static final class Node {
    private final Ottla cluster;
    private final int number;

    private Node(Ottla cluster, int number) {
      this.cluster = cluster;
      this.number = number;
    }

    /** As {@code kill -9}. */
    public void kill() {
      act("kill");
    }

    /** As SIGTERM: it hands over what it leads. */
    public void stop() {
      act("stop");
    }

    /** It stands still, and its connections with it. */
    public void freeze() {
      act("freeze");
    }

    /** After any of the others, on the same address and data. */
    public void start() {
      act("start");
    }

    /** {@code full}, {@code slow}, {@code failing} or {@code well}. */
    public void disk(String health) {
      cluster.ask("disk", Map.of("broker", number, "health", health));
    }

    private void act(String deed) {
      cluster.ask("broker", Map.of("broker", number, "act", deed));
    }
  }

  /** Requests that go wrong. */
  public static final class FaultHandle {
    private final Ottla cluster;
    private final long number;

    private FaultHandle(Ottla cluster, Number number) {
      this.cluster = cluster;
      this.number = number.longValue();
    }

    /** How many requests went wrong so far. */
    public int hits() {
      return ((Number) cluster.ask("hits", Map.of("fault", number)).get("hits")).intValue();
    }

    /** Waits until so many did. */
    public void await(int hits) {
      cluster.ask("hits", Map.of("fault", number, "wait", hits));
    }

    /** The same, with a timeout other than 30 s. */
    public void await(int hits, String within) {
      cluster.ask("hits", Map.of("fault", number, "wait", hits, "within", within));
    }

    public void await(int hits, Duration within) {
      cluster.ask("hits", Map.of("fault", number, "wait", hits, "within", within.toMillis()));
    }

    /** Lets go of the requests that it holds. */
    public void release() {
      cluster.ask("release", Map.of("fault", number));
    }

    /** Ends it. */
    public void remove() {
      cluster.ask("remove", Map.of("fault", number));
    }
  }
}
