// The Java client: one idempotent producer, and two members of the group `owners`, which tell their generations.
// Usage and history as in history.py: java -cp JARS Work.java BOOTSTRAP TOPIC FILE NAME PARTITIONS NUMBER

import java.io.PrintWriter;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Semaphore;
import java.util.stream.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class Work {
    static final String GROUP = "owners";
    static final int UNDER_WAY = 400;
    static String bootstrap, topic, name;
    static int parts;
    static PrintWriter out;
    static volatile boolean stop;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        topic = args[1];
        out = new PrintWriter(args[2]);
        name = args[3];
        parts = Integer.parseInt(args[4]);
        long first = Long.parseLong(args[5]) << 40;
        List<Thread> members = IntStream.range(0, 2).mapToObj(n -> new Thread(() -> consume(name + "-" + n))).toList();
        members.forEach(Thread::start);
        Thread end = new Thread(() -> {
            new Scanner(System.in).hasNextLine();
            stop = true;
        });
        end.setDaemon(true);
        end.start();
        produce(first);
        for (Thread member : members) member.join();
        System.out.println("done");
    }

    static synchronized void note(String who, String type, String op, String fields) {
        out.printf("{\"t\":%d,\"proc\":\"%s\",\"type\":\"%s\",\"op\":\"%s\",%s}%n", System.nanoTime(), who, type, op, fields);
        out.flush();
    }

    static Map<String, Object> settings(Object... pairs) {
        Map<String, Object> found = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "reconnect.backoff.max.ms", 500));
        for (int i = 0; i < pairs.length; i += 2) found.put((String) pairs[i], pairs[i + 1]);
        return found;
    }

    static void produce(long first) throws Exception {
        Map<String, Object> settings = settings("acks", "all", "enable.idempotence", true, "delivery.timeout.ms", 600_000, "linger.ms", 2,
            "max.block.ms", 600_000);
        Semaphore left = new Semaphore(UNDER_WAY);
        long[] sequence = new long[parts];
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new StringSerializer())) {
            // After the end one more for each partition: it has to be taken once all is healed.
            for (long count = 0, last = 0; !stop || last < parts; count++) {
                if (stop) last++; else Thread.sleep(3);
                left.acquire();
                int part = (int) (count % parts);
                String sent = "\"topic\":\"%s\",\"partition\":%d,\"session\":\"%s\",\"seq\":%d,\"values\":[%d]"
                    .formatted(topic, part, name, sequence[part]++, first + count);
                note(name, "invoke", "produce", sent);
                producer.send(new ProducerRecord<>(topic, part, null, payload(part, first + count)), (told, error) -> {
                    left.release();
                    if (error != null) note(name, "info", "produce", sent);
                    else note(name, "ok", "produce", sent + (told.hasOffset() ? ",\"offset\":" + told.offset() : ""));
                });
            }
        }
    }

    static void consume(String member) {
        Map<String, Object> settings = settings("group.id", GROUP, "auto.offset.reset", "earliest", "enable.auto.commit", false,
            "session.timeout.ms", 6000, "heartbeat.interval.ms", 500, "partition.assignment.strategy", RangeAssignor.class.getName());
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic), new Ownership(consumer, member));
            while (!stop) {
                var records = consumer.poll(Duration.ofMillis(300));
                records.forEach(Work::check);
                for (TopicPartition p : records.partitions()) commit(consumer, member, p, last(records.records(p)) + 1);
            }
        }
    }

    /** As in tests/compat/payload.py. */
    static String payload(int part, long sequence) {
        return "%-40s".formatted("@%s/%d/%08d/".formatted(topic, part, sequence)).replace(' ', '.');
    }

    /** Ends the process, which fails the run, if a record's payload names another topic or partition. */
    static void check(ConsumerRecord<?, String> r) {
        if (r.value().startsWith("@" + r.topic() + "/" + r.partition() + "/")) return;
        System.err.println(r.topic() + "-" + r.partition() + " returned a record that is not its own: " + r.value());
        System.exit(3);
    }

    static long last(List<? extends ConsumerRecord<?, ?>> records) {
        return records.get(records.size() - 1).offset();
    }

    static void commit(Consumer<?, ?> consumer, String member, TopicPartition p, long offset) {
        String fields = "\"group\":\"%s\",\"member\":\"%s\",\"generation\":%d,\"topic\":\"%s\",\"partition\":%d,\"offset\":%d"
            .formatted(GROUP, member, consumer.groupMetadata().generationId(), p.topic(), p.partition(), offset);
        note(member, "invoke", "commit", fields);
        try {
            consumer.commitSync(Map.of(p, new OffsetAndMetadata(offset)), Duration.ofSeconds(20));
            note(member, "ok", "commit", fields);
        } catch (KafkaException e) {
            note(member, "info", "commit", fields);
        }
    }

    /** Notes what a member owns in which generation, and what it is told was committed. */
    record Ownership(Consumer<?, ?> consumer, String member) implements ConsumerRebalanceListener {
        @Override public void onPartitionsAssigned(Collection<TopicPartition> given) {
            String owned = given.stream().map(p -> "[\"%s\",%d]".formatted(p.topic(), p.partition())).collect(Collectors.joining(","));
            note(member, "ok", "assigned", "\"group\":\"%s\",\"member\":\"%s\",\"generation\":%d,\"partitions\":[%s]"
                .formatted(GROUP, member, consumer.groupMetadata().generationId(), owned));
            for (TopicPartition p : given) {
                String fields = "\"group\":\"%s\",\"topic\":\"%s\",\"partition\":%d,\"offset\":".formatted(GROUP, p.topic(), p.partition());
                note(member, "invoke", "fetch_committed", fields + -1);
                try {
                    OffsetAndMetadata told = consumer.committed(Set.of(p), Duration.ofSeconds(20)).get(p);
                    note(member, "ok", "fetch_committed", fields + (told == null ? -1 : told.offset()));
                } catch (KafkaException e) {
                    // Not told: nothing was seen.
                }
            }
        }

        @Override public void onPartitionsRevoked(Collection<TopicPartition> taken) { }
    }
}
