package kafka.server;

import org.apache.kafka.metadata.KRaftMetadataCache;
import ottla.adapter.MetadataViews;

/** The broker role of an Ottla process. */
public record BrokerServer(SharedServer sharedServer) implements KafkaBroker {
    @Override
    public KRaftMetadataCache metadataCache() { return new MetadataViews(sharedServer.node).cache(); }
}
