package ottla.adapter;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.channels.ServerSocketChannel;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.ServerSocketFactory;
import ottla.launcher.NotApplicable;

/** A node's listeners: their ports, and what a secured node needs besides those that the test sets. */
final class Listeners {
    /** The listener and the super user of the adapter's own requests to a secured broker. */
    private static final String PROBE_LISTENER = "PROBE";
    private static final KafkaPrincipal PROBE_USER = new KafkaPrincipal(KafkaPrincipal.USER_TYPE, "probe");

    final CompletableFuture<Integer> firstPort = new CompletableFuture<>();
    private final KafkaConfig config;
    private final ServerSocketFactory sockets;
    /** The ports that clients connect to. They stay the same across restarts, unless the harness swaps them. */
    private final Map<String, Integer> ports = new ConcurrentHashMap<>();
    /** The ports that the process binds. They differ from `ports` where a relay is in between. */
    private final Map<String, Integer> boundPorts = new LinkedHashMap<>();
    private final Map<String, String> protocols = new LinkedHashMap<>();
    private final List<Relay> relays = new ArrayList<>();
    private volatile String probeListener;

    Listeners(KafkaConfig config, ServerSocketFactory sockets) {
        this.config = config;
        this.sockets = sockets;
    }

    int port(String listener) {
        return ports.get(listener.toUpperCase(Locale.ROOT));
    }

    Socket connectProbe() throws IOException {
        int port = port(probeListener);
        return probeListener.equals(PROBE_LISTENER) ? Wire.connectAs(port, PROBE_USER) : Wire.connect(port);
    }

    void closeRelays() throws IOException {
        for (Relay relay : relays) {
            relay.close();
        }
        relays.clear();
    }

    void configure(Settings settings) throws IOException, ClassNotFoundException {
        config.effectiveListenerSecurityProtocolMap().forEach(
            (listener, protocol) -> protocols.put(listener.value(), protocol.name));
        choosePorts(settings.get("listeners"));
        String controller = config.controllerListenerNames().get(0).toUpperCase(Locale.ROOT);
        boolean isBroker = settings.get("process.roles").contains("broker");
        List<String> advertised = new ArrayList<>(isBroker ? boundPorts.keySet() : List.of());
        advertised.remove(controller);

        boolean isPlaintext = boundPorts.keySet().stream().allMatch(name -> protocols.get(name).equals("PLAINTEXT"));
        boolean hadBuilder = isPlaintext && replacePrincipalBuilders(settings, advertised);
        boolean isSecured = !isPlaintext || hadBuilder || !settings.get("authorizer.class.name").isEmpty();
        if (isSecured) useClusterSecret(settings);
        if (isSecured && isBroker) {
            advertised.add(PROBE_LISTENER);
            requirePassword(settings, PROBE_LISTENER, List.of(PROBE_USER.getName()));
            // Ottla's brokers replicate over their controller listeners, which Kafka's brokers do not have.
            for (String name : List.of(PROBE_LISTENER, controller)) {
                boundPorts.put(name, ports.computeIfAbsent(name, absent -> Ports.next()));
            }
            settings.put("listener.security.protocol.map",
                join(protocols.keySet(), name -> name + ":" + protocols.get(name)));
        }
        if (isBroker) probeListener = isSecured ? PROBE_LISTENER : advertised.get(0);
        settings.put("listeners", join(boundPorts.keySet(), name -> name + "://localhost:" + boundPorts.get(name)));
        if (isBroker && (isSecured || settings.values.containsKey("advertised.listeners"))) {
            settings.put("advertised.listeners", join(advertised, name -> name + "://localhost:" + ports.get(name)));
        }
    }

    private static String join(Collection<String> listeners, Function<String, String> entry) {
        return listeners.stream().map(entry).collect(Collectors.joining(","));
    }

    /** The harness may hold a socket for a listener already. This takes over its port, and closes it. */
    private void choosePorts(String listeners) throws IOException {
        boundPorts.clear();
        for (String listener : listeners.split(",")) {
            String name = listener.split(":")[0].strip().toUpperCase(Locale.ROOT);
            int configured = Integer.parseInt(listener.substring(listener.lastIndexOf(':') + 1).strip());
            var address = new InetSocketAddress("localhost", ports.getOrDefault(name, configured));
            try (ServerSocketChannel channel = sockets.openServerSocket(name, address, -1, -1)) {
                ports.put(name, channel.socket().getLocalPort());
            }
            boundPorts.put(name, ports.get(name));
            firstPort.complete(ports.get(name));
        }
    }

    /** Ottla's nodes authenticate each other with a cluster secret, where Kafka's log in like clients. */
    private static void useClusterSecret(Settings settings) {
        settings.put("ottla.cluster.secret.file", System.getProperty("ottla.secret"));
        settings.put("ottla.cluster.secret.required", "false");
        settings.put("ottla.cluster.allow.unauthenticated", "true");
        settings.append("super.users", ";", PROBE_USER.toString());
    }

    /**
     * Tests give plaintext clients a name with a principal builder. Each such listener gets a relay that logs in with
     * the builder's name instead. Returns whether there was a builder.
     */
    private boolean replacePrincipalBuilders(Settings settings, List<String> listeners)
            throws IOException, ClassNotFoundException {
        for (String listener : listeners) {
            String className = settings.values.getOrDefault(
                prefix(listener) + Plugins.PRINCIPAL_BUILDER, settings.get(Plugins.PRINCIPAL_BUILDER));
            if (Plugins.isTestClass(className)) startRelay(settings, listener, className);
        }
        // A controller has no relay, but authorizes the requests that brokers forward.
        if (settings.get("super.users").contains(GroupTokens.PRINCIPAL_TYPE + ":")) GroupTokens.trust(settings);
        return settings.values.entrySet().removeIf(
            setting -> setting.getKey().endsWith(Plugins.PRINCIPAL_BUILDER) && Plugins.isTestClass(setting.getValue()));
    }

    private void startRelay(Settings settings, String listener, String builderClass)
            throws IOException, ClassNotFoundException {
        KafkaPrincipalBuilder builder = Utils.newInstance(builderClass, KafkaPrincipalBuilder.class);
        var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener);
        KafkaPrincipal principal = builder.build(context);
        switch (principal.getPrincipalType()) {
            case KafkaPrincipal.USER_TYPE -> {
                List<String> users = new ArrayList<>(Plugins.laterUsers(builderClass));
                users.add(principal.getName());
                requirePassword(settings, listener, users);
            }
            case GroupTokens.PRINCIPAL_TYPE -> requireSasl(settings, listener, "OAUTHBEARER");
            default -> throw new NotApplicable("a Java plugin in " + Plugins.PRINCIPAL_BUILDER);
        }
        boundPorts.put(listener, Ports.next());
        relays.add(Relay.start(ports.get(listener), boundPorts.get(listener), () -> builder.build(context)));
    }

    private void requireSasl(Settings settings, String listener, String mechanism) {
        protocols.put(listener, "SASL_PLAINTEXT");
        settings.put(prefix(listener) + "sasl.enabled.mechanisms", mechanism);
        // The adapter logs in only once on each connection.
        settings.put(prefix(listener) + "connections.max.reauth.ms", "0");
    }

    private void requirePassword(Settings settings, String listener, List<String> users) {
        requireSasl(settings, listener, "PLAIN");
        String passwords = users.stream().distinct()
            .map(user -> " user_" + user + "=\"" + Wire.PASSWORD + "\"").collect(Collectors.joining());
        settings.put(prefix(listener) + "plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required" + passwords + ";");
    }

    private static String prefix(String listener) {
        return "listener.name." + listener.toLowerCase(Locale.ROOT) + ".";
    }
}
