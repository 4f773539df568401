package ottla;

import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.KafkaException;
import org.springframework.kafka.test.EmbeddedKafkaBroker;

/** Spring's {@code EmbeddedKafkaBroker} for a running broker. Loaded only where spring-kafka-test is on the class path. */
final class EmbeddedBroker implements EmbeddedKafkaBroker {
  private static final Duration ASSIGNMENT_TIMEOUT = Duration.ofSeconds(60);

  private final SharedBroker broker;
  private int adminTimeoutSeconds = 60;

  private EmbeddedBroker(SharedBroker broker) {
    this.broker = broker;
  }

  /** Returns {@code Object} so that a caller can be loaded without spring-kafka-test. */
  static Object of(SharedBroker broker) {
    return new EmbeddedBroker(broker);
  }

  @Override
  public String getBrokersAsString() {
    return broker.ottla.bootstrap();
  }

  @Override
  public int getPartitionsPerTopic() {
    return broker.current().partitions();
  }

  @Override
  public Set<String> getTopics() {
    var topics = new TreeSet<>(broker.addedTopics);
    topics.addAll(List.of(broker.current().topics()));
    return topics;
  }

  @Override
  public void addTopics(String... names) {
    addTopics(withDefaults(names));
  }

  @Override
  public void addTopics(NewTopic... topics) {
    addTopicsWithResults(topics).forEach((name, error) -> {
      if (error != null) {
        throw new KafkaException("topic " + name + " was not created", error);
      }
    });
  }

  @Override
  public Map<String, Exception> addTopicsWithResults(String... names) {
    return addTopicsWithResults(withDefaults(names));
  }

  @Override
  public Map<String, Exception> addTopicsWithResults(NewTopic... topics) {
    var results = new HashMap<String, Exception>();
    var timeoutMs = adminTimeoutSeconds * 1000;
    Map<String, Object> settings =
        Map.of("bootstrap.servers", getBrokersAsString(), "default.api.timeout.ms", timeoutMs, "request.timeout.ms", timeoutMs);
    try (var admin = AdminClient.create(settings)) {
      for (var created : admin.createTopics(List.of(topics)).values().entrySet()) {
        broker.addedTopics.add(created.getKey());
        try {
          created.getValue().get();
          results.put(created.getKey(), null);
        } catch (ExecutionException error) {
          results.put(created.getKey(), error);
        }
      }
    } catch (InterruptedException error) {
      Thread.currentThread().interrupt();
      throw new KafkaException(error);
    }
    return results;
  }

  private NewTopic[] withDefaults(String... names) {
    var replicas = (short) broker.current().count();
    return Arrays.stream(names).map(name -> new NewTopic(name, getPartitionsPerTopic(), replicas)).toArray(NewTopic[]::new);
  }

  @Override
  public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, boolean seekToEnd, String... topics) {
    var unknown = new TreeSet<>(List.of(topics));
    unknown.removeAll(getTopics());
    if (!unknown.isEmpty()) {
      throw new IllegalStateException(unknown + " are neither among the topics of @OttlaKafka nor added with addTopics");
    }
    consumer.subscribe(List.of(topics));
    var deadline = System.nanoTime() + ASSIGNMENT_TIMEOUT.toNanos();
    do {
      if (System.nanoTime() - deadline > 0) {
        throw new IllegalStateException("the consumer got no partition of " + List.of(topics) + " within " + ASSIGNMENT_TIMEOUT);
      }
      consumer.poll(Duration.ofMillis(50));
    } while (consumer.assignment().isEmpty());
    if (seekToEnd) {
      consumer.seekToEnd(consumer.assignment());
    } else {
      consumer.seekToBeginning(consumer.assignment());
    }
    // A seek is lazy: without this, records that the test sends next could lie before the end.
    consumer.assignment().forEach(consumer::position);
  }

  @Override
  public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, String... topics) {
    consumeFromEmbeddedTopics(consumer, false, topics);
  }

  @Override
  public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, boolean seekToEnd, String topic) {
    consumeFromEmbeddedTopics(consumer, seekToEnd, topic);
  }

  @Override
  public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, String topic) {
    consumeFromEmbeddedTopics(consumer, false, topic);
  }

  @Override
  public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer, boolean seekToEnd) {
    consumeFromEmbeddedTopics(consumer, seekToEnd, getTopics().toArray(String[]::new));
  }

  @Override
  public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer) {
    consumeFromAllEmbeddedTopics(consumer, false);
  }

  @Override
  public EmbeddedKafkaBroker adminTimeout(int seconds) {
    adminTimeoutSeconds = seconds;
    return this;
  }

  @Override
  public EmbeddedKafkaBroker kafkaPorts(int... ports) {
    throw new IllegalStateException("the broker is already running on free ports: use getBrokersAsString()");
  }

  @Override
  public EmbeddedKafkaBroker brokerProperties(Map<String, String> properties) {
    throw new IllegalStateException("the broker is already running: use brokerProperties of @OttlaKafka");
  }

  @Override
  public EmbeddedKafkaBroker brokerListProperty(String property) {
    throw new IllegalStateException("the broker is already running: use bootstrapServersProperty of @OttlaKafka");
  }
}
