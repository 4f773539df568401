// The scripted share consumer (KIP-932). Usage: java -cp JARS:CLASSES Shares BOOTSTRAP [CASE...]
// Needs kafka-clients 4.4; the protocol with the runner is that of Client.java, whose helpers it uses.

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

public class Shares extends Client {
    public static void main(String[] args) {
        Map<String, Case> cases = new LinkedHashMap<>();
        cases.put("share-queue", Shares::queue);
        cases.put("share-words", Shares::words);
        cases.put("share-dead-letters", Shares::deadLetters);
        cases.put("share-offsets", Shares::offsets);
        cases.put("share-restart", Shares::again);
        report(args, cases);
    }

    static KafkaShareConsumer<String, String> worker(String group, String... pairs) {
        Properties p = settings("group.id", group, "share.acknowledgement.mode", "explicit");
        p.putAll(settings(pairs));
        return new KafkaShareConsumer<>(p, new StringDeserializer(), new StringDeserializer());
    }

    /** A group that begins with the first record. */
    static String newGroup(String... pairs) throws Exception {
        String group = unique("workers");
        List<AlterConfigOp> all = new ArrayList<>();
        all.add(new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET));
        for (int i = 0; i < pairs.length; i += 2) all.add(new AlterConfigOp(new ConfigEntry(pairs[i], pairs[i + 1]), AlterConfigOp.OpType.SET));
        try (AdminClient admin = AdminClient.create(settings())) {
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), all)).all().get();
        }
        return group;
    }

    /** Two workers share two partitions: each record is done by one of them, once. */
    static void queue() throws Exception {
        String topic = newTopic("java-queue", 2), group = newGroup();
        List<String> wanted = new ArrayList<>();
        for (int i = 0; i < 1000; i++) wanted.add(String.format("@%s/%d/%05d/", topic, i % 2, i));
        Queue<String> done = new ConcurrentLinkedQueue<>();
        ExecutorService pool = Executors.newFixedThreadPool(2);
        List<Future<?>> workers = new ArrayList<>();
        for (int i = 0; i < 2; i++) workers.add(pool.submit(() -> {
            try (KafkaShareConsumer<String, String> c = worker(group)) {
                c.subscribe(List.of(topic));
                until(() -> {
                    for (ConsumerRecord<String, String> r : c.poll(TICK)) {
                        same(r.value().startsWith("@" + r.topic() + "/" + r.partition() + "/"), true, "the partition of " + r.value());
                        done.add(r.value());
                        c.acknowledge(r, AcknowledgeType.ACCEPT);
                    }
                    c.commitSync().forEach((of, error) -> error.ifPresent(e -> { throw new AssertionError(of + ": " + e); }));
                }, () -> done.size() >= wanted.size(), done::size);
            }
        }));
        try (KafkaProducer<String, String> p = producer()) {
            for (int i = 0; i < wanted.size(); i++) p.send(new ProducerRecord<>(topic, i % 2, "k", wanted.get(i)));
        }
        for (Future<?> worker : workers) worker.get();
        pool.shutdown();
        same(done.stream().sorted().collect(Collectors.toList()), wanted.stream().sorted().collect(Collectors.toList()), "jobs");
    }

    /** Accept, release, reject and renew do what they say; a record that nobody accepts comes as often as the group says. */
    static void words() throws Exception {
        String topic = newTopic("java-words", 1), group = newGroup("share.delivery.count.limit", "3");
        try (KafkaProducer<String, String> p = producer()) { send(p, topic, List.of("accept", "release", "reject", "renew")); }
        Map<String, List<Short>> seen = new TreeMap<>();
        try (KafkaShareConsumer<String, String> c = worker(group)) {
            c.subscribe(List.of(topic));
            Runnable step = () -> {
                for (ConsumerRecord<String, String> r : c.poll(TICK)) {
                    seen.computeIfAbsent(r.value(), v -> new ArrayList<>()).add(r.deliveryCount().get());
                    switch (r.value()) {
                        case "accept": c.acknowledge(r, AcknowledgeType.ACCEPT); break;
                        case "release": c.acknowledge(r, AcknowledgeType.RELEASE); break;
                        case "reject": c.acknowledge(r, AcknowledgeType.REJECT); break;
                        // A record that is kept for longer comes with the next poll, and is no new delivery.
                        default: c.acknowledge(r, seen.get("renew").size() == 1 ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT);
                    }
                }
                c.commitSync().forEach((of, error) -> error.ifPresent(e -> { throw new AssertionError(of + ": " + e); }));
            };
            until(step, () -> seen.getOrDefault("release", List.of()).size() == 3 && seen.size() == 4, () -> seen);
            for (int i = 0; i < 10; i++) step.run();
        }
        same(seen.toString(), "{accept=[1], reject=[1], release=[1, 2, 3], renew=[1, 1]}", "deliveries");
    }

    /** What a worker rejects is in the group's dead letter topic, with where it comes from (KIP-1191). */
    static void deadLetters() throws Exception {
        String topic = newTopic("java-rejected", 1), letters = "dlq." + topic;
        try (AdminClient admin = AdminClient.create(settings())) {
            NewTopic dead = new NewTopic(letters, 1, (short) 1).configs(Map.of("errors.deadletterqueue.group.enable", "true"));
            admin.createTopics(Set.of(dead)).all().get();
        }
        String group = newGroup("errors.deadletterqueue.topic.name", letters, "errors.deadletterqueue.copy.record.enable", "true");
        try (KafkaProducer<String, String> p = producer()) { send(p, topic, values(topic, 3, "v")); }
        List<String> seen = new ArrayList<>();
        try (KafkaShareConsumer<String, String> c = worker(group)) {
            c.subscribe(List.of(topic));
            until(() -> {
                for (ConsumerRecord<String, String> r : c.poll(TICK)) {
                    seen.add(r.value());
                    c.acknowledge(r, r.offset() == 1 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
                }
                c.commitSync();
            }, () -> seen.size() == 3, () -> seen);
        }
        try (KafkaConsumer<String, String> c = consumer(unique("g"))) {
            c.subscribe(List.of(letters));
            ConsumerRecord<String, String> letter = read(c, 1).get(0);
            Map<String, String> told = new TreeMap<>();
            letter.headers().forEach(h -> told.put(h.key().replace("__dlq.errors.", ""), new String(h.value())));
            same(letter.key() + letter.value() + told.get("topic") + told.get("partition") + told.get("offset") + told.get("group")
                + told.get("delivery.count"), "k" + values(topic, 3, "v").get(1) + topic + "0" + "1" + group + "1", "the letter");
        }
    }

    /** Groups are listed, described, moved and deleted. */
    static void offsets() throws Exception {
        String topic = newTopic("java-offsets", 1), group = newGroup();
        TopicPartition partition = new TopicPartition(topic, 0);
        try (KafkaProducer<String, String> p = producer()) { send(p, topic, values(topic, 10, "v")); }
        same(drain(group, topic, 10), values(topic, 10, "v"), "all");
        try (AdminClient admin = AdminClient.create(settings())) {
            ShareGroupDescription of = admin.describeShareGroups(List.of(group)).all().get().get(group);
            same(of.groupState().toString() + of.members().size(), "Empty0", "state");
            same(admin.listGroups(ListGroupsOptions.forShareGroups()).all().get().stream().anyMatch(g -> g.groupId().equals(group)), true, "listed");
            var asked = Map.of(group, new ListShareGroupOffsetsSpec());
            same(admin.listShareGroupOffsets(asked).partitionsToOffsetInfo(group).get().get(partition).startOffset(), 10L, "start");
            admin.alterShareGroupOffsets(group, Map.of(partition, 7L)).all().get();
            same(drain(group, topic, 3), values(topic, 10, "v").subList(7, 10), "after the move");
            admin.deleteShareGroupOffsets(group, Set.of(topic)).all().get();
            admin.deleteShareGroups(List.of(group)).all().get();
            same(admin.listGroups(ListGroupsOptions.forShareGroups()).all().get().stream().anyMatch(g -> g.groupId().equals(group)), false, "deleted");
        }
    }

    static List<String> drain(String group, String topic, int count) {
        List<String> got = new ArrayList<>();
        try (KafkaShareConsumer<String, String> c = worker(group, "share.acknowledgement.mode", "implicit")) {
            c.subscribe(List.of(topic));
            until(() -> c.poll(TICK).forEach(r -> got.add(r.value())), () -> got.size() >= count, () -> got);
            c.commitSync();
        }
        return got;
    }

    /** What was accepted does not come again after a restart, and everything else does. */
    static void again() throws Exception {
        String topic = newTopic("java-again", 1), group = newGroup();
        try (KafkaProducer<String, String> p = producer()) { send(p, topic, values(topic, 10, "v")); }
        List<String> accepted = new ArrayList<>(), later = new ArrayList<>();
        try (KafkaShareConsumer<String, String> c = worker(group)) {
            c.subscribe(List.of(topic));
            until(() -> c.poll(TICK).forEach(r -> {
                boolean even = r.offset() % 2 == 0;
                if (even) accepted.add(r.value());
                c.acknowledge(r, even ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE);
            }), () -> accepted.size() == 5, () -> accepted);
            c.commitSync();
        }
        restartBroker();
        until(() -> later.addAll(drain(group, topic, 5)), () -> later.size() >= 5, () -> later);
        same(later, List.of(1, 3, 5, 7, 9).stream().map(values(topic, 10, "v")::get).collect(Collectors.toList()), "after the restart");
    }
}
