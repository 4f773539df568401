package ottla.adapter;

import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.metadata.UserScramCredentialRecord;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.server.common.ApiMessageAndVersion;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.storage.internals.log.LogConfig;
import ottla.launcher.NotApplicable;

/** A node's properties file: the test's settings, with the changes that README.md lists. */
final class Settings {
    private static final List<String> FORMATTER_FILES =
        List.of("meta.properties", "bootstrap.checkpoint", "__cluster_metadata-0");

    final Map<String, String> values = new TreeMap<>();

    Settings(KafkaConfig config) {
        config.originals().forEach((key, value) -> {
            // Kafka ignores a topic's key in a broker's file, and Ottla refuses to start.
            boolean isTopicKey = LogConfig.configNames().contains(key) && !config.values().containsKey(key);
            if (value != null && !isTopicKey) values.put(key, text(value));
        });
    }

    private static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof Collection<?> items) {
            return items.stream().map(Settings::text).collect(Collectors.joining(","));
        }
        return value.toString();
    }

    /** The empty string if the key is not set. */
    String get(String key) {
        return values.getOrDefault(key, "");
    }

    void put(String key, String value) {
        values.put(key, value);
    }

    void append(String key, String separator, String item) {
        values.merge(key, item, (before, added) -> before + separator + added);
    }

    Properties toProperties() {
        var properties = new Properties();
        properties.putAll(values);
        return properties;
    }

    void adaptToOttla(Cluster cluster, Map<Integer, InetSocketAddress> voters) throws IOException {
        if (values.containsKey("controller.quorum.voters")) {
            put("controller.quorum.voters", voters.entrySet().stream()
                .map(voter -> voter.getKey() + "@localhost:" + voter.getValue().getPort())
                .collect(Collectors.joining(",")));
        }
        useUnformattedDirectories(cluster);
        if (cluster.bootstrap != null) applyBootstrapMetadata(cluster.bootstrap);
        if (get("remote.log.storage.system.enable").equals("true")) useDirectoryAsObjectStore(cluster);
        // Ottla's own default depends on the number of brokers.
        if (get("process.roles").contains("controller")) values.putIfAbsent("default.replication.factor", "1");
        put("ottla.cluster.id", cluster.id);
        // Tests expect replicas to stay where they put them.
        put("ottla.balance", "off");
    }

    /** The harness has run Kafka's formatter, and Ottla refuses a directory that belongs to Kafka. */
    private void useUnformattedDirectories(Cluster cluster) throws IOException {
        String metadataDirectory = values.remove("metadata.log.dir");
        if (!values.containsKey("log.dirs") && !values.containsKey("log.dir")) put("log.dirs", metadataDirectory);
        for (String directory : values.getOrDefault("log.dirs", get("log.dir")).split(",")) {
            // At a restart, the files are Ottla's own.
            if (!cluster.clearedDirectories.add(directory)) continue;
            for (String name : FORMATTER_FILES) {
                Utils.delete(new File(directory, name));
            }
        }
    }

    private void applyBootstrapMetadata(BootstrapMetadata bootstrap) {
        if (bootstrap.metadataVersion().isLessThan(MetadataVersion.IBP_4_3_IV0)) {
            throw new NotApplicable("an old metadata.version");
        }
        for (ApiMessageAndVersion entry : bootstrap.records()) {
            if (entry.message() instanceof UserScramCredentialRecord user) {
                // The record has no password, but the tests derive it from the name.
                String mechanism = ScramMechanism.fromType(user.mechanism()).mechanismName();
                append("ottla.cluster.scram.users", "\n",
                    "%s=[name=%s,password=%s-secret]".formatted(mechanism, user.name(), user.name()));
            }
        }
    }

    /** Ottla's tiered storage is built in, and takes the place of the tests' storage plugins. */
    private void useDirectoryAsObjectStore(Cluster cluster) throws IOException {
        values.keySet().removeIf(key -> key.matches("remote\\.log\\..*class\\.name|(rsm|rlmm)\\.config\\..*"));
        Path store = Path.of(System.getProperty("java.io.tmpdir"), "store-" + cluster.id);
        put("ottla.remote.store", "file://" + Files.createDirectories(store));
    }
}
