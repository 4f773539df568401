package ottla;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * A broker for classes annotated with {@link OttlaKafka}. It runs until the JVM ends, because Spring caches contexts with
 * its address. Classes share a broker unless their settings, or the partition counts of their topics, differ.
 */
final class SharedBroker {
  private static final List<SharedBroker> ALL = new ArrayList<>();
  private static final Map<OttlaKafka, SharedBroker> BY_ANNOTATION = new HashMap<>();

  final Ottla ottla;
  /** The topics that tests added through {@link EmbeddedBroker}. */
  final Set<String> addedTopics = ConcurrentHashMap.newKeySet();
  private final Ottla.Options options;
  private volatile OttlaKafka current;

  private SharedBroker(Ottla.Options options) {
    this.options = options;
    ottla = Ottla.start(options);
  }

  /** The broker for an annotation, with the annotation's topics. */
  static synchronized SharedBroker of(OttlaKafka annotation) {
    var broker = BY_ANNOTATION.computeIfAbsent(annotation, SharedBroker::findOrStart);
    broker.current = annotation;
    return broker;
  }

  /** The annotation of the class that asked for this broker last. */
  OttlaKafka current() {
    return current;
  }

  /** The system or Spring properties that point a class to this broker. */
  Map<String, Object> properties(String bootstrapServersProperty) {
    var properties = new HashMap<String, Object>();
    properties.put("spring.embedded.kafka.brokers", ottla.bootstrap());
    properties.put(bootstrapServersProperty, ottla.bootstrap());
    // Not Spring's own property, which a test's configuration may point to a mock or to another registry.
    properties.put("ottla.schema.registry.url", ottla.schemaRegistry());
    return properties;
  }

  /** Creates the topics that are missing. False if one exists with another number of partitions. */
  boolean createTopics(OttlaKafka annotation) {
    for (var name : annotation.topics()) {
      var topic = ottla.ask("topic", Map.of("name", name, "partitions", annotation.partitions(), "keep", true));
      if (topic.get("partitions") instanceof Number count && count.intValue() != annotation.partitions()) {
        return false;
      }
    }
    return true;
  }

  private static SharedBroker findOrStart(OttlaKafka annotation) {
    var options = new Ottla.Options().brokers(annotation.count());
    for (var path : annotation.apply()) {
      options.apply(path);
    }
    for (var property : annotation.brokerProperties()) {
      var parts = property.split("=", 2);
      options.setting(parts[0].strip(), parts.length > 1 ? parts[1].strip() : "");
    }
    for (var broker : ALL) {
      if (broker.options.equals(options) && broker.createTopics(annotation)) {
        return broker;
      }
    }
    var broker = new SharedBroker(options);
    ALL.add(broker);
    broker.createTopics(annotation);
    return broker;
  }
}
