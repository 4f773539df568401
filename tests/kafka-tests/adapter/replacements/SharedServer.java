package kafka.server;

import java.net.InetSocketAddress;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.apache.kafka.server.ServerSocketFactory;
import ottla.adapter.MetadataViews;
import ottla.adapter.Node;

/** Both of Kafka's harnesses build one of these for each node. Here it stands for one `ottla serve` process. */
public class SharedServer {
    final Node node;
    private final MetaPropertiesEnsemble ensemble;

    public SharedServer(
            KafkaConfig config, MetaPropertiesEnsemble ensemble, Time time, Metrics metrics,
            CompletableFuture<Map<Integer, InetSocketAddress>> voters, Collection<?> bootstrapServers,
            FaultHandlerFactory faultHandlers, ServerSocketFactory sockets) {
        this.ensemble = ensemble;
        node = Node.create(config, ensemble.clusterId().orElseThrow(), voters, sockets);
    }

    public MetaPropertiesEnsemble metaPropsEnsemble() { return ensemble; }
    public MetadataLoader loader() { return MetadataViews.loader(); }
    public KafkaRaftManager<?> raftManager() { return new MetadataViews(node).raftManager(); }
    public void stopForBroker() {}
    public void stopForController() {}
}
