// A member of a group of every kind, in one process, until it is killed: java -cp JARS:CLASSES Members BOOTSTRAP TOPIC FOLDER NAME
// What each one does stands in FOLDER before the broker hears of it, one line a record: NAME-GROUP for `classic` and `consumer`
// (PARTITION OFFSET), NAME-share for what a work queue's member got, wanted to accept and was told is accepted (TIME WORD PARTITION OFFSET).
// The Streams application is WordCount.java's, from TOPIC to `counts`.

import java.io.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.*;

public class Members {
    static final Duration TICK = Duration.ofMillis(300);
    static String bootstrap, topic, name;
    static File folder;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        topic = args[1];
        folder = new File(args[2]);
        name = args[3];
        for (String protocol : List.of("classic", "consumer")) new Thread(() -> forEver(() -> consume(protocol))).start();
        new Thread(() -> forEver(Members::share)).start();
        WordCount.main(new String[] {bootstrap, new File(folder, name + "-state").getPath(), topic, "counts", "streams"});
    }

    interface Life { void live() throws Exception; }

    /** A client that gives up begins anew, as an application would that its supervisor starts again. */
    static void forEver(Life life) {
        while (true) {
            try {
                life.live();
            } catch (Exception e) {
                e.printStackTrace();
            }
        }
    }

    static Map<String, Object> settings(String group) {
        return new HashMap<>(Map.of("bootstrap.servers", bootstrap, "reconnect.backoff.max.ms", 500, "group.id", group));
    }

    static PrintWriter notes(String group) throws IOException {
        return new PrintWriter(new FileOutputStream(new File(folder, name + "-" + group), true));
    }

    static void consume(String protocol) throws Exception {
        Map<String, Object> settings = settings(protocol);
        settings.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false, "group.protocol", protocol));
        if (protocol.equals("classic")) settings.putAll(Map.of("session.timeout.ms", 6000, "heartbeat.interval.ms", 500));
        try (var notes = notes(protocol); var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                var records = consumer.poll(TICK);
                for (var r : records) check(protocol, r);
                records.forEach(r -> notes.println(r.partition() + " " + r.offset()));
                notes.flush();
                try {
                    if (!records.isEmpty()) consumer.commitSync(Duration.ofSeconds(20));
                } catch (KafkaException e) {
                    // They come again.
                }
            }
        }
    }

    /** Writes to NAME-wrong if a record's payload (tests/compat/payload.py) names another topic or partition. */
    static void check(String group, ConsumerRecord<byte[], byte[]> r) throws IOException {
        String value = new String(r.value());
        if (value.startsWith("@" + r.topic() + "/" + r.partition() + "/")) return;
        try (var wrong = notes("wrong")) {
            wrong.println(group + " " + r.topic() + "-" + r.partition() + " returned a record that is not its own: " + value);
        }
    }

    /** One record in so many is refused by everybody, and goes to the dead letters. */
    static boolean isBad(ConsumerRecord<?, ?> record) {
        return record.offset() % 97 == 0;
    }

    static void share() throws Exception {
        Map<String, Object> settings = settings("share");
        settings.put("share.acknowledgement.mode", "explicit");
        try (var notes = notes("share"); var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                var records = consumer.poll(TICK);
                for (var r : records) check("share", r);
                records.forEach(r -> note(notes, "got", r));
                for (var r : records) {
                    consumer.acknowledge(r, isBad(r) ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
                    note(notes, isBad(r) ? "reject" : "accept", r);
                }
                notes.flush();
                var failed = consumer.commitSync();
                for (var r : records) {
                    var error = failed.entrySet().stream().filter(e -> e.getKey().partition() == r.partition()).findFirst();
                    if (!isBad(r) && error.isPresent() && error.get().getValue().isEmpty()) note(notes, "accepted", r);
                }
                notes.flush();
            }
        }
    }

    static void note(PrintWriter notes, String word, ConsumerRecord<?, ?> r) {
        notes.println(System.nanoTime() + " " + word + " " + r.partition() + " " + r.offset());
    }
}
