// Java's clients for tests/compat/adoption. Usage: Adoption MODE BOOTSTRAP TOPIC [KEY=VALUE...]

import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.common.serialization.*;

public final class Adoption {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final Properties SETTINGS = new Properties();

    private Adoption() {}

    public static void main(String[] args) throws Exception {
        SETTINGS.put("bootstrap.servers", args[1]);
        Arrays.stream(args).skip(3).map(pair -> pair.split("=", 2)).forEach(pair -> SETTINGS.put(pair[0], pair[1]));
        switch (args[0]) {
            case "reauthenticate" -> reauthenticate(args[2]);
            case "violate" -> violate(args[2]);
            case "release" -> release(args[2]);
            default -> throw new IllegalArgumentException(args[0]);
        }
    }

    /** Produces and consumes until both clients have re-authenticated. */
    private static void reauthenticate(String topic) throws Exception {
        try (var producer = new KafkaProducer<>(SETTINGS, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(SETTINGS, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            for (int read = 0; read == 0 || !hasReauthenticated(producer.metrics()) || !hasReauthenticated(consumer.metrics()); ) {
                producer.send(new ProducerRecord<>(topic, "java")).get();
                read += consumer.poll(POLL).count();
            }
        }
    }

    private static boolean hasReauthenticated(Map<MetricName, ? extends Metric> metrics) {
        return metrics.values().stream()
            .anyMatch(one -> one.metricName().name().equals("successful-reauthentication-total") && (double) one.metricValue() > 0);
    }

    private static void violate(String topic) throws Exception {
        try (Admin admin = Admin.create(SETTINGS)) {
            var unlimited = new AlterConfigOp(new ConfigEntry("retention.ms", "-1"), AlterConfigOp.OpType.SET);
            var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
            for (boolean only : List.of(true, false)) {
                expect("must match", admin.createTopics(List.of(new NewTopic("java", 1, (short) 1)), new CreateTopicsOptions().validateOnly(only)).all());
                expect("maximum is 4", admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(5)), new CreatePartitionsOptions().validateOnly(only)).all());
                expect("unlimited", admin.incrementalAlterConfigs(Map.of(resource, List.of(unlimited)), new AlterConfigsOptions().validateOnly(only)).all());
            }
            var oneReplica = Optional.of(new NewPartitionReassignment(List.of(0)));
            expect("minimum is 3", admin.alterPartitionReassignments(Map.of(new TopicPartition(topic, 0), oneReplica)).all());
        }
    }

    private static void expect(String part, KafkaFuture<Void> result) throws Exception {
        try {
            result.get();
        } catch (ExecutionException error) {
            if (error.getCause() instanceof PolicyViolationException && error.getMessage().contains(part)) return;
            throw error;
        }
        throw new AssertionError("accepted, instead of: " + part);
    }

    /** Releases a record five times, and prints the time of each delivery. */
    private static void release(String topic) {
        SETTINGS.putAll(Map.of("group.id", "java", "share.acknowledgement.mode", "explicit"));
        try (var member = new KafkaShareConsumer<>(SETTINGS, new StringDeserializer(), new StringDeserializer())) {
            member.subscribe(List.of(topic));
            for (int deliveries = 0; deliveries < 5; member.commitSync()) {
                for (var record : member.poll(POLL)) {
                    System.out.println(System.currentTimeMillis());
                    member.acknowledge(record, AcknowledgeType.RELEASE);
                    deliveries++;
                }
            }
        }
    }
}
