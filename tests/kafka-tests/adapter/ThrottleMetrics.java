package ottla.adapter;

import com.yammer.metrics.core.MetricsRegistry;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.metrics.Measurable;
import org.apache.kafka.common.metrics.MetricConfig;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;
import ottla.launcher.NotApplicable;
import ottla.launcher.RunningTest;

/**
 * The view of a broker's produce and fetch throttle times, answered from Ottla's /metrics.
 *
 * <p>Kafka has a throttle time for each client, and Ottla one for each kind of quota. They are the same only in the
 * tests of client quotas, which have one producer and one consumer, and check the clients' own metrics too.
 */
public record ThrottleMetrics(Node node) {
    /** A kind of quota: its key in Ottla's metric, and its request in Kafka's. */
    private record Kind(String quota, String request) {}

    private static final Map<String, Kind> KINDS = Map.of(
        "Produce", new Kind("producer_byte_rate", "Produce"),
        "Fetch", new Kind("consumer_byte_rate", "FetchConsumer"));

    static boolean areAvailable() {
        return RunningTest.current().name().matches("kafka\\.api\\.(ClientId|User|UserClientId)QuotaTest#.*");
    }

    public Metrics metrics() {
        if (!areAvailable()) throw new NotApplicable("KafkaBroker.metrics()");
        Map<?, ?> byName = View.of(Map.class,
            (method, call) -> method.equals("get") ? metric(call.getArgument(0)) : null);
        return View.of(Metrics.class, (method, call) -> switch (method) {
            case "metricName" -> new MetricName(call.getArgument(0), call.getArgument(1), "", Map.of());
            case "metrics" -> byName;
            default -> null;
        });
    }

    private KafkaMetric metric(MetricName name) {
        Kind kind = KINDS.get(name.group());
        if (kind == null || !name.name().equals("throttle-time")) {
            throw new NotApplicable("KafkaBroker.metrics(): " + name.group() + " " + name.name());
        }
        return new KafkaMetric(this, name, new ThrottleTime(kind), new MetricConfig(), Time.SYSTEM);
    }

    /** A producer polls this in a busy loop. Scraping each time would slow it down until it is within its quota. */
    private final class ThrottleTime implements Measurable {
        private static final long MAX_AGE_MILLIS = 200;

        private final Kind kind;
        private long scrapedAt;
        private double millis;

        ThrottleTime(Kind kind) {
            this.kind = kind;
        }

        @Override
        public double measure(MetricConfig config, long now) {
            if (now - scrapedAt > MAX_AGE_MILLIS) {
                millis = throttleSeconds(kind) * 1000;
                scrapedAt = System.currentTimeMillis();
                publishRequestMetric(kind, millis);
            }
            // Kafka's metric is an average, which has no value until the client has been throttled.
            return millis > 0 ? millis : Double.NaN;
        }
    }

    /** The tests then look for the same time in the JVM's global registry, as a metric of the request. */
    private static void publishRequestMetric(Kind kind, double millis) {
        String bean = "kafka.network:type=RequestMetrics,name=ThrottleTimeMs,request=" + kind.request();
        var name = new com.yammer.metrics.core.MetricName(
            "kafka.network", "RequestMetrics", "ThrottleTimeMs", null, bean);
        MetricsRegistry registry = KafkaYammerMetrics.defaultRegistry();
        if (!registry.allMetrics().containsKey(name)) {
            RunningTest.current().closeAtEnd(() -> registry.removeMetric(name));
        }
        registry.newHistogram(name, false).update((long) Math.ceil(millis));
    }

    private double throttleSeconds(Kind kind) {
        String series = "ottla_quota_throttle_seconds_total{quota=\"" + kind.quota() + "\"} ";
        try (InputStream page = URI.create("http://" + node.httpAddress() + "/metrics").toURL().openStream()) {
            String line = new String(page.readAllBytes(), StandardCharsets.UTF_8).lines()
                .filter(candidate -> candidate.startsWith(series)).findFirst().orElseThrow();
            return Double.parseDouble(line.substring(series.length()));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
