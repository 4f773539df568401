// Reads a topic as an ordinary consumer or as a member of a share group, with the client's own defaults, and says how fast.
//
//   Reader BOOTSTRAP TOPIC RECORDS consumer|share GROUP...
//
// A line for each group: records a second from the first record to the last, and how many it read. Kafka's own tools for the two count
// differently: the one for share groups has its start and its joining in the figure.
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class Reader {
  private static final Duration POLL = Duration.ofMillis(100);
  /** Whoever is slower is judged by what it has read by then. */
  private static final long NANOS_MAX = Duration.ofSeconds(5).toNanos();

  public static void main(String[] words) {
    var topics = List.of(words[1]);
    var count = Long.parseLong(words[2]);
    var bytes = new ByteArrayDeserializer();
    for (var group : List.of(words).subList(4, words.length)) {
      if (words[3].equals("share")) {
        try (var member = new KafkaShareConsumer<>(Map.<String, Object>of("bootstrap.servers", words[0], "group.id", group), bytes, bytes)) {
          member.subscribe(topics);
          System.out.println(rate(() -> member.poll(POLL), count));
        }
      } else {
        Map<String, Object> settings = Map.of("bootstrap.servers", words[0], "group.id", group, "auto.offset.reset", "earliest");
        try (var member = new KafkaConsumer<>(settings, bytes, bytes)) {
          member.subscribe(topics);
          System.out.println(rate(() -> member.poll(POLL), count));
        }
      }
    }
  }

  private static String rate(Supplier<ConsumerRecords<byte[], byte[]>> poll, long count) {
    long first = 0;
    while (first == 0) {
      first = poll.get().count();
    }
    long begun = System.nanoTime(), read = first;
    while (read < count && System.nanoTime() - begun < NANOS_MAX) {
      read += poll.get().count();
    }
    return Math.round((read - first) * 1e9 / (System.nanoTime() - begun)) + " " + read;
  }
}
