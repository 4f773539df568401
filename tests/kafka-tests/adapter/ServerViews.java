package ottla.adapter;

import java.io.IOException;
import java.util.Properties;
import kafka.network.SocketServer;
import kafka.server.KafkaApis;
import org.apache.kafka.coordinator.group.GroupCoordinator;

/** The views through which tests reach a node's ports, its settings and the other views. */
public record ServerViews(Node node) {
    public SocketServer socketServer() {
        return View.of(SocketServer.class, (method, call) -> switch (method) {
            case "boundPort" -> node.port(call.getArgument(0));
            case "config" -> node.config();
            default -> null;
        });
    }

    public KafkaApis apis() {
        return View.of(KafkaApis.class, (method, call) -> switch (method) {
            case "brokerId" -> node.config().nodeId();
            case "metadataCache" -> new MetadataViews(node).cache();
            case "authorizerPlugin" -> new SecurityViews(node).authorizer();
            case "quotas" -> new QuotaViews(node).managers();
            case "isConsumerGroupProtocolEnabled" -> isConsumerGroupProtocolEnabled();
            default -> null;
        });
    }

    /** The harness creates the offsets topic itself, with the configs that the coordinator asks for. */
    public GroupCoordinator groupCoordinator() {
        var configs = new Properties();
        configs.put("cleanup.policy", "compact");
        configs.put("compression.type", "producer");
        configs.put("segment.bytes", node.config().getInt("offsets.topic.segment.bytes").toString());
        return View.of(GroupCoordinator.class,
            (method, call) -> method.equals("groupMetadataTopicConfigs") ? configs : null);
    }

    private boolean isConsumerGroupProtocolEnabled() throws IOException {
        return Cluster.featureLevel(node, "group.version") > 0
            && node.config().getList("group.coordinator.rebalance.protocols").contains("consumer");
    }
}
