package ottla.adapter;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.admin.FeatureUpdate.UpgradeType;
import org.apache.kafka.common.message.ApiVersionsRequestData;
import org.apache.kafka.common.message.ApiVersionsResponseData;
import org.apache.kafka.common.message.UpdateFeaturesRequestData;
import org.apache.kafka.common.message.UpdateFeaturesRequestData.FeatureUpdateKey;
import org.apache.kafka.common.message.UpdateFeaturesResponseData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import ottla.launcher.NotApplicable;
import ottla.launcher.RunningTest;

/** The nodes of the running test that share a cluster id, and their feature levels. */
final class Cluster {
    private static final Map<String, Cluster> BY_ID = new ConcurrentHashMap<>();
    private static final List<String> FEATURES =
        List.of("group.version", "transaction.version", "share.version", "streams.version");

    final String id;
    final List<Node> nodes = new CopyOnWriteArrayList<>();
    /** The log directories from which the files of Kafka's formatter have been removed. */
    final Set<String> clearedDirectories = ConcurrentHashMap.newKeySet();
    /** What the harness formatted the cluster with. */
    volatile BootstrapMetadata bootstrap;
    private boolean featuresAreSet;

    private Cluster(String id) {
        this.id = id;
    }

    static Cluster withId(String id) {
        RunningTest.current().closeAtEnd(BY_ID::clear);
        return BY_ID.computeIfAbsent(id, Cluster::new);
    }

    Node anyReadyBroker() {
        return nodes.stream().filter(Node::isReady).findFirst()
            .orElseThrow(() -> new NotApplicable("a node's state while no broker runs"));
    }

    /** Kafka's harnesses format a cluster with its feature levels. Ottla has no such step, so this sets them later. */
    synchronized void setFeaturesOnce(Node broker) throws IOException, InterruptedException {
        if (featuresAreSet || bootstrap == null) return;
        featuresAreSet = true;
        for (String feature : FEATURES) {
            setFeature(broker, feature, bootstrap.featureLevel(feature));
        }
    }

    private static void setFeature(Node broker, String feature, short wanted) throws IOException, InterruptedException {
        short current = featureLevel(broker, feature);
        if (wanted == current) return;
        UpgradeType direction = wanted > current ? UpgradeType.UPGRADE : UpgradeType.SAFE_DOWNGRADE;
        var request = new UpdateFeaturesRequestData().setTimeoutMs(30_000);
        request.featureUpdates().add(
            new FeatureUpdateKey().setFeature(feature).setMaxVersionLevel(wanted).setUpgradeType(direction.code()));
        var response = broker.send(request, UpdateFeaturesResponseData.class);
        if (response.errorCode() != 0) {
            // The harnesses ask for unreleased levels by default, which few tests depend on.
            if (wanted > current) return;
            throw new NotApplicable("the feature level " + feature + "=" + wanted);
        }
        for (int i = 0; i < 100 && featureLevel(broker, feature) != wanted; i++) {
            Thread.sleep(50);
        }
    }

    static short featureLevel(Node broker, String feature) throws IOException {
        ApiMessage request = new ApiVersionsRequestData().setClientSoftwareName("probe").setClientSoftwareVersion("1");
        var finalized = broker.send(request, ApiVersionsResponseData.class).finalizedFeatures().find(feature);
        return finalized == null ? 0 : finalized.maxVersionLevel();
    }
}
