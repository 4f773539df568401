package ottla;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** The state of a group that {@link Ottla#settled(Settled)} waits for. */
public final class Settled {
  final Map<String, Object> parameters = new TreeMap<>();

  /** A member of a settled group, with its client id and partitions such as {@code orders-0}. */
  public record Member(String client, List<String> partitions) {}

  private Settled() {}

  /** The group has at least one member, and its members fetch their partitions. */
  public static Settled group(String name) {
    return new Settled().with("group", name);
  }

  /** The exact number of members; 0 waits until all consumers have left. */
  public Settled members(int count) {
    return with("members", count);
  }

  /** The most records that may be uncommitted in each partition. */
  public Settled lag(long records) {
    return with("lag", records);
  }

  /** The timeout, such as {@code 5s}; 30 s by default. */
  public Settled within(String span) {
    return with("within", span);
  }

  public Settled within(Duration span) {
    return with("within", span.toMillis());
  }

  private Settled with(String name, Object value) {
    parameters.put(name, value);
    return this;
  }

  static List<Member> membersIn(Map<String, Object> response) {
    var all = ((List<?>) response.get("members")).stream().map(member -> (Map<?, ?>) member);
    return all.map(member -> new Member((String) member.get("client"), Json.strings(member, "partitions"))).toList();
  }
}
