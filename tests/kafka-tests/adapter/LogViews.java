package ottla.adapter;

import java.io.File;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import kafka.cluster.Partition;
import kafka.server.ReplicaManager;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.DescribeLogDirsRequestData;
import org.apache.kafka.common.message.DescribeLogDirsResponseData;
import org.apache.kafka.common.message.DescribeLogDirsResponseData.DescribeLogDirsResult;
import org.apache.kafka.common.message.ListOffsetsRequestData;
import org.apache.kafka.common.message.ListOffsetsRequestData.ListOffsetsPartition;
import org.apache.kafka.common.message.ListOffsetsRequestData.ListOffsetsTopic;
import org.apache.kafka.common.message.ListOffsetsResponseData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** The views of a broker's replicas, answered with DescribeLogDirs, ListOffsets and Metadata requests. */
public record LogViews(Node node) {
    public LogManager logManager() {
        return View.of(LogManager.class, (method, call) -> switch (method) {
            case "getLog" -> log(call.getArgument(0));
            // Tests list the directories to read Kafka's checkpoint files, which Ottla does not have.
            case "liveLogDirs" -> List.of();
            default -> null;
        });
    }

    public ReplicaManager replicaManager() {
        return View.of(ReplicaManager.class, (method, call) -> switch (method) {
            case "logManager" -> logManager();
            case "localLog", "getLog" -> log(call.getArgument(0));
            case "localLogOrException" -> log(call.getArgument(0)).orElseThrow();
            case "onlinePartition" -> log(call.getArgument(0)).map(log -> partition(call.getArgument(0), log));
            default -> null;
        });
    }

    private Partition partition(TopicPartition partition, UnifiedLog log) {
        return View.of(Partition.class, (method, call) -> {
            var state = new MetadataViews(node).partition(partition.topic(), partition.partition());
            Optional<Integer> leader = state.map(MetadataResponsePartition::leaderId);
            Optional<Integer> localLeader = leader.filter(id -> id == node.config().nodeId());
            return switch (method) {
                case "leaderLogIfLocal" -> localLeader.map(id -> log);
                case "leaderIdIfLocal" -> localLeader;
                case "isLeader" -> localLeader.isPresent();
                case "leaderReplicaIdOpt" -> leader;
                case "getLeaderEpoch" -> state.orElseThrow().leaderEpoch();
                default -> null;
            };
        });
    }

    private Optional<UnifiedLog> log(TopicPartition partition) throws IOException {
        if (!node.isReady()) return Optional.empty();
        var response = node.send(new DescribeLogDirsRequestData().setTopics(null), DescribeLogDirsResponseData.class);
        return response.results().stream().filter(directory -> holds(directory, partition)).findFirst()
            .map(directory -> log(partition, directory.logDir()));
    }

    private static boolean holds(DescribeLogDirsResult directory, TopicPartition partition) {
        return directory.topics().stream()
            .filter(topic -> topic.name().equals(partition.topic()))
            .flatMap(topic -> topic.partitions().stream())
            .anyMatch(replica -> replica.partitionIndex() == partition.partition() && !replica.isFutureKey());
    }

    private UnifiedLog log(TopicPartition partition, String directory) {
        return View.of(UnifiedLog.class, (method, call) -> switch (method) {
            case "dir" -> new File(directory, partition.toString());
            case "parentDir" -> directory;
            case "config" -> new LogConfig(new MetadataViews(node).topicConfig(partition.topic(), true));
            case "logStartOffset" -> offset(partition, ListOffsetsRequest.EARLIEST_TIMESTAMP);
            case "logEndOffset", "highWatermark" -> offset(partition, ListOffsetsRequest.LATEST_TIMESTAMP);
            default -> null;
        });
    }

    /** Null if this broker does not tell the offset. */
    private Long offset(TopicPartition partition, long timestamp) throws IOException {
        var query = new ListOffsetsPartition().setPartitionIndex(partition.partition()).setTimestamp(timestamp);
        var request = new ListOffsetsRequestData().setReplicaId(ListOffsetsRequest.DEBUGGING_REPLICA_ID)
            .setTopics(List.of(new ListOffsetsTopic().setName(partition.topic()).setPartitions(List.of(query))));
        var result = node.send(request, ListOffsetsResponseData.class).topics().get(0).partitions().get(0);
        return result.errorCode() == 0 ? result.offset() : null;
    }
}
