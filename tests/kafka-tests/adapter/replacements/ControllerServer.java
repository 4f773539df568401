package kafka.server;

import java.util.concurrent.CompletableFuture;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.server.quota.QuotaFactory.QuotaManagers;
import ottla.adapter.MetadataViews;
import ottla.adapter.Node;
import ottla.adapter.QuotaViews;
import ottla.adapter.SecurityViews;
import ottla.adapter.ServerViews;
import scala.Option;

/** The controller role of an Ottla process. A call that is missing here makes the test not applicable. */
public class ControllerServer {
    private final SharedServer sharedServer;
    private final Node node;

    public ControllerServer(SharedServer sharedServer, KafkaConfigSchema schema, BootstrapMetadata bootstrap) {
        this.sharedServer = sharedServer;
        node = sharedServer.node;
        node.setBootstrapMetadata(bootstrap);
    }

    public void startup() throws Exception { node.spawn(); }
    public void shutdown() throws Exception { node.stop(); }
    public void awaitShutdown() {}
    public SharedServer sharedServer() { return sharedServer; }
    public KafkaConfig config() { return node.config(); }
    public String clusterId() { return node.clusterId(); }
    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() { return node.firstPort(); }

    public SocketServer socketServer() { return new ServerViews(node).socketServer(); }
    public Option<?> authorizerPlugin() { return new SecurityViews(node).authorizer(); }
    public QuotaManagers quotaManagers() { return new QuotaViews(node).managers(); }
    public Controller controller() { return new MetadataViews(node).controller(); }
    public KafkaRaftManager<?> raftManager() { return sharedServer.raftManager(); }
}
