// The Java consumer; see programs.py.

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public final class Consume {
    public static void main(String[] args) {
        boolean hasGroup = !args[2].equals("-");
        Properties settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        if (hasGroup) settings.put("group.id", args[2]);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            if (hasGroup) consumer.subscribe(List.of(args[1]));
            else consumer.assign(List.of(new TopicPartition(args[1], 0)));
            for (int left = Integer.parseInt(args[3]); left > 0; ) {
                var records = consumer.poll(Duration.ofMillis(500));
                records.forEach(record -> System.out.println(record.offset() + " " + record.value()));
                left -= records.count();
                if (hasGroup && !records.isEmpty()) consumer.commitSync();
            }
        }
    }
}
