package ottla.adapter;

import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.message.DescribeClientQuotasRequestData;
import org.apache.kafka.common.message.DescribeClientQuotasResponseData;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.server.quota.ClientQuotaManager;
import org.apache.kafka.server.quota.ClientRequestQuotaManager;
import org.apache.kafka.server.quota.ControllerMutationQuotaManager;
import org.apache.kafka.server.quota.QuotaFactory.QuotaManagers;
import org.apache.kafka.server.quota.ReplicationQuotaManager;

/** The views of the client quotas that a broker knows, answered with DescribeClientQuotas. Not of their usage. */
public record QuotaViews(Node node) {
    /** Stands for the default user or client id, which has no name on the wire. */
    private static final String DEFAULT = "<default>";

    public QuotaManagers managers() {
        ReplicationQuotaManager replication = View.of(ReplicationQuotaManager.class, (method, call) -> null);
        return new QuotaManagers(
            manager(ClientQuotaManager.class, "consumer_byte_rate"),
            manager(ClientQuotaManager.class, "producer_byte_rate"),
            manager(ClientRequestQuotaManager.class, "request_percentage"),
            manager(ControllerMutationQuotaManager.class, "controller_mutation_rate"),
            replication, replication, replication, Optional.empty());
    }

    private <T> T manager(Class<T> type, String key) {
        return View.of(type, (method, call) -> {
            if (!method.equals("quota")) return null;
            Object user = call.getArgument(0);
            String userName = user instanceof KafkaPrincipal principal ? principal.getName() : (String) user;
            Map<Map<String, String>, Double> limits = limits(key);
            return Quota.upperBound(entities(userName, call.getArgument(1)).stream()
                .filter(limits::containsKey).map(limits::get).findFirst().orElse((double) Long.MAX_VALUE));
        });
    }

    /** The entities that can give a client its quota, in Kafka's order of precedence. */
    private static List<Map<String, String>> entities(String user, String clientId) {
        List<Map<String, String>> entities = new ArrayList<>();
        for (String name : List.of(user, DEFAULT)) {
            entities.add(Map.of(ClientQuotaEntity.USER, name, ClientQuotaEntity.CLIENT_ID, clientId));
            entities.add(Map.of(ClientQuotaEntity.USER, name, ClientQuotaEntity.CLIENT_ID, DEFAULT));
            entities.add(Map.of(ClientQuotaEntity.USER, name));
        }
        entities.add(Map.of(ClientQuotaEntity.CLIENT_ID, clientId));
        entities.add(Map.of(ClientQuotaEntity.CLIENT_ID, DEFAULT));
        return entities;
    }

    private Map<Map<String, String>, Double> limits(String key) throws IOException {
        Map<Map<String, String>, Double> limits = new HashMap<>();
        var response = node.send(new DescribeClientQuotasRequestData(), DescribeClientQuotasResponseData.class);
        for (var entry : response.entries()) {
            Map<String, String> entity = new HashMap<>();
            for (var part : entry.entity()) {
                entity.put(part.entityType(), part.entityName() == null ? DEFAULT : part.entityName());
            }
            for (var value : entry.values()) {
                if (value.key().equals(key)) limits.put(entity, value.value());
            }
        }
        return limits;
    }
}
