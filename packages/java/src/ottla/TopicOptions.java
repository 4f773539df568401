package ottla;

import java.util.Map;
import java.util.TreeMap;

/** The options of {@link Ottla#topic(String, TopicOptions)}. */
public final class TopicOptions {
  final Map<String, Object> parameters = new TreeMap<>();
  final Map<String, String> settings = new TreeMap<>();

  /** One partition, with the broker's default replication factor. */
  public TopicOptions() {}

  public TopicOptions partitions(int count) {
    return with("partitions", count);
  }

  /** The replication factor. */
  public TopicOptions replicas(int count) {
    return with("replicas", count);
  }

  /** A topic config, such as {@code cleanup.policy}. */
  public TopicOptions setting(String key, Object value) {
    settings.put(key, String.valueOf(value));
    return this;
  }

  /** Leaves an existing topic unchanged instead of failing. */
  public TopicOptions keep() {
    return with("keep", true);
  }

  private TopicOptions with(String name, Object value) {
    parameters.put(name, value);
    return this;
  }
}
