package kafka.server;

import java.time.Duration;
import kafka.network.SocketServer;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.MetadataCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.quota.QuotaFactory.QuotaManagers;
import org.apache.kafka.storage.internals.log.LogManager;
import ottla.adapter.LogViews;
import ottla.adapter.Node;
import ottla.adapter.QuotaViews;
import ottla.adapter.SecurityViews;
import ottla.adapter.ServerViews;
import ottla.adapter.ThrottleMetrics;
import scala.Option;

/** What a test may ask of a broker. Any other call is a NoSuchMethodError, which makes the test not applicable. */
public interface KafkaBroker {
    SharedServer sharedServer();
    MetadataCache metadataCache();

    private Node node() { return sharedServer().node; }

    default void startup() throws Exception { node().startBroker(); }
    default void shutdown() throws Exception { node().stop(); }
    default void shutdown(Duration timeout) throws Exception { node().stop(); }
    default void awaitShutdown() {}
    default boolean isShutdown() { return !node().isReady(); }
    default BrokerState brokerState() { return isShutdown() ? BrokerState.SHUTTING_DOWN : BrokerState.RUNNING; }
    default KafkaConfig config() { return node().config(); }
    default String clusterId() { return node().clusterId(); }
    default int boundPort(ListenerName listener) { return node().port(listener); }

    default SocketServer socketServer() { return new ServerViews(node()).socketServer(); }
    default KafkaApis dataPlaneRequestProcessor() { return new ServerViews(node()).apis(); }
    default QuotaManagers quotaManagers() { return new QuotaViews(node()).managers(); }
    default Metrics metrics() { return new ThrottleMetrics(node()).metrics(); }
    default GroupCoordinator groupCoordinator() { return new ServerViews(node()).groupCoordinator(); }
    default ReplicaManager replicaManager() { return new LogViews(node()).replicaManager(); }
    default LogManager logManager() { return new LogViews(node()).logManager(); }
    default Option<?> authorizerPlugin() { return new SecurityViews(node()).authorizer(); }
    default CredentialProvider credentialProvider() throws Exception { return new SecurityViews(node()).credentials(); }
    default DelegationTokenCache tokenCache() { return new SecurityViews(node()).tokenCache(); }
}
