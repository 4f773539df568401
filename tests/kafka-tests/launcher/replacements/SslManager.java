package org.apache.kafka.common.test;

import java.io.File;
import java.util.Map;
import org.apache.kafka.common.network.ConnectionMode;
import org.apache.kafka.test.TestSslUtils.SslConfigsBuilder;

/** Gives every cluster the same certificate. Kafka's class makes one for each, which costs more than most tests. */
public class SslManager {
    private static final File TRUST_STORE = new File(System.getProperty("java.io.tmpdir"), "truststore.jks");
    private static Map<String, Object> serverConfig;

    public Map<String, Object> createSslConfig() throws Exception {
        if (TRUST_STORE.createNewFile()) {
            serverConfig = new SslConfigsBuilder(ConnectionMode.SERVER).createNewTrustStore(TRUST_STORE).build();
        }
        return serverConfig;
    }

    public Map<String, Object> createClientSslConfig() throws Exception {
        return new SslConfigsBuilder(ConnectionMode.CLIENT).useExistingTrustStore(TRUST_STORE).build();
    }

    public void close() {}
}
