// Java's producer and group consumer with default settings, for `availability`.
// Input and output are those of `defaults.py run`: java -cp JARS Defaults.java run TOPIC...

import java.time.Duration;
import java.util.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class Defaults {
    static final int PARTITIONS = 3, VALUE_BYTES = 40;
    static final Duration INTERVAL = Duration.ofMillis(500);
    static List<String> topics;

    public static void main(String[] args) {
        topics = List.of(args).subList(1, args.length);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (Scanner in = new Scanner(System.in); in.hasNextLine(); ) {
            String[] words = in.nextLine().split(" ");
            boolean once = words[3].equals("once");
            new Thread(() -> produce(words[0], words[1], Long.parseLong(words[2]), once)).start();
            new Thread(() -> consume(words[0], words[1], once)).start();
        }
        Runtime.getRuntime().halt(0);
    }

    static String value(String topic, int partition, long sequence) {
        String text = String.format("@%s/%d/%08d/", topic, partition, sequence);
        return text + ".".repeat(VALUE_BYTES - text.length());
    }

    static void log(String name, String operation, String topic, int partition, long offset, String value) {
        long sequence = Long.parseLong(value.split("/")[2]);
        if (!value.equals(value(topic, partition, sequence))) {
            throw new AssertionError(topic + "-" + partition + " returned a record that is not its own: " + value);
        }
        System.out.println(System.nanoTime() + " " + name + " " + operation + " " + topic + " " + partition + " " + offset + " " + sequence);
    }

    static void produce(String name, String bootstrap, long sequence, boolean once) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "client.id", name);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            do {
                for (String topic : topics) {
                    for (int partition = 0; partition < PARTITIONS; partition++) {
                        String value = value(topic, partition, sequence);
                        producer.send(new ProducerRecord<>(topic, partition, null, value), (at, error) -> {
                            if (error == null) log(name, "write", topic, at.partition(), at.offset(), value);
                            else System.err.println(name + " write " + error);
                        });
                    }
                }
                sequence++;
                LockSupport.parkNanos(INTERVAL.toNanos());
            } while (!once);
            producer.flush();
        }
    }

    static void consume(String name, String bootstrap, boolean once) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "client.id", name, "group.id", name);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(topics);
            Set<TopicPartition> seen = new HashSet<>();
            while (!once || seen.size() < topics.size() * PARTITIONS) {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) log(name, "read", record.topic(), record.partition(), record.offset(), record.value());
                seen.addAll(records.partitions());
            }
        }
    }
}
