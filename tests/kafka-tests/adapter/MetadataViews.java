package ottla.adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.stream.Collectors.toMap;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.Properties;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Topic;
import org.apache.kafka.common.message.DescribeConfigsRequestData;
import org.apache.kafka.common.message.DescribeConfigsRequestData.DescribeConfigsResource;
import org.apache.kafka.common.message.DescribeConfigsResponseData;
import org.apache.kafka.common.message.DescribeQuorumResponseData;
import org.apache.kafka.common.message.MetadataRequestData;
import org.apache.kafka.common.message.MetadataResponseData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.requests.DescribeConfigsResponse.ConfigSource;
import org.apache.kafka.common.requests.DescribeQuorumRequest;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.raft.KafkaRaftClient;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;

/** The views of a node's metadata, answered with Metadata, DescribeConfigs and DescribeQuorum. */
public record MetadataViews(Node node) {
    public KRaftMetadataCache cache() {
        return View.of(KRaftMetadataCache.class, (method, call) -> switch (method) {
            case "numPartitions" -> topic(call.getArgument(0)).map(topic -> topic.partitions().size());
            case "contains" -> call.getArgument(0) instanceof TopicPartition wanted
                ? partition(wanted.topic(), wanted.partition()).isPresent()
                : topic(call.getArgument(0)).isPresent();
            case "hasAliveBroker" -> brokers().containsKey(call.<Integer>getArgument(0));
            case "getAliveBrokerNodes" -> List.copyOf(brokers().values());
            case "getPartitionReplicaEndpoints" -> brokers();
            case "getTopicId" -> topicIds().getOrDefault(call.<String>getArgument(0), Uuid.ZERO_UUID);
            case "getAllTopics" -> topicIds().keySet();
            case "topicNamesToIds" -> topicIds();
            case "topicConfig" -> topicConfig(call.getArgument(0), false);
            case "getLeaderAndIsr" -> partition(call.getArgument(0), call.getArgument(1)).map(
                state -> new LeaderAndIsr(
                    state.leaderId(), state.leaderEpoch(), state.isrNodes(), LeaderRecoveryState.RECOVERED, 0));
            case "getPartitionLeaderEndpoint" -> partition(call.getArgument(0), call.getArgument(1)).map(
                state -> new org.apache.kafka.common.Node(state.leaderId(), "localhost", 0));
            default -> null;
        });
    }

    public Controller controller() {
        return View.of(Controller.class, (method, call) -> switch (method) {
            // Tests only look for a controller to ask, and every view asks a broker.
            case "isActive" -> true;
            case "findAllTopicIds" -> completedFuture(topicIds());
            case "findTopicIds" -> completedFuture(topicIds().entrySet().stream()
                .collect(toMap(Map.Entry::getKey, topic -> ResultOrError.of(topic.getValue()))));
            case "waitForReadyBrokers" -> {
                for (int i = 0; i < 600 && brokers().size() < call.<Integer>getArgument(0); i++) {
                    Thread.sleep(50);
                }
                yield completedFuture(null);
            }
            default -> null;
        });
    }

    /** Tests wait until this offset reaches the end of the controller's log. See {@link #raftManager}. */
    public static MetadataLoader loader() {
        return View.of(MetadataLoader.class,
            (method, call) -> method.equals("lastAppliedOffset") ? Long.MAX_VALUE : null);
    }

    /** No request tells how much metadata a broker has applied, so a wait for it becomes a short pause. */
    public KafkaRaftManager<?> raftManager() {
        RaftLog log = View.of(RaftLog.class, (method, call) -> {
            Thread.sleep(200);
            return method.equals("endOffset") ? new LogOffsetMetadata(1) : null;
        });
        return View.of(KafkaRaftManager.class, (method, call) -> switch (method) {
            case "raftLog" -> log;
            case "client" -> raftClient();
            default -> null;
        });
    }

    private KafkaRaftClient<?> raftClient() {
        return View.of(KafkaRaftClient.class,
            (method, call) -> method.equals("leaderAndEpoch") ? quorumLeader() : null);
    }

    private LeaderAndEpoch quorumLeader() throws IOException {
        var request = DescribeQuorumRequest.singletonRequest(Topic.CLUSTER_METADATA_TOPIC_PARTITION);
        var quorum = node.send(request, DescribeQuorumResponseData.class).topics().get(0).partitions().get(0);
        OptionalInt leader = quorum.leaderId() < 0 ? OptionalInt.empty() : OptionalInt.of(quorum.leaderId());
        return new LeaderAndEpoch(leader, quorum.leaderEpoch());
    }

    Optional<MetadataResponsePartition> partition(String topicName, int index) throws IOException {
        return topic(topicName).flatMap(
            topic -> topic.partitions().stream().filter(state -> state.partitionIndex() == index).findFirst());
    }

    Properties topicConfig(String topic, boolean withDefaults) throws IOException {
        var resource = new DescribeConfigsResource()
            .setResourceType(ConfigResource.Type.TOPIC.id()).setResourceName(topic).setConfigurationKeys(null);
        var request = new DescribeConfigsRequestData().setResources(List.of(resource));
        var properties = new Properties();
        for (var config : node.send(request, DescribeConfigsResponseData.class).results().get(0).configs()) {
            boolean isWanted = withDefaults || config.configSource() == ConfigSource.TOPIC_CONFIG.id();
            if (isWanted && config.value() != null) properties.put(config.name(), config.value());
        }
        return properties;
    }

    private MetadataResponseData metadata() throws IOException {
        return node.send(new MetadataRequestData().setTopics(null), MetadataResponseData.class);
    }

    private Optional<MetadataResponseTopic> topic(String name) throws IOException {
        return Optional.ofNullable(metadata().topics().find(name));
    }

    private Map<String, Uuid> topicIds() throws IOException {
        return metadata().topics().stream().collect(toMap(MetadataResponseTopic::name, MetadataResponseTopic::topicId));
    }

    private Map<Integer, org.apache.kafka.common.Node> brokers() throws IOException {
        return metadata().brokers().stream().collect(toMap(
            broker -> broker.nodeId(),
            broker -> new org.apache.kafka.common.Node(broker.nodeId(), broker.host(), broker.port())));
    }
}
