package project;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import ottla.Fault;
import ottla.Ottla;
import ottla.SeenRequest;
import ottla.Settled;
import ottla.TopicOptions;

/** The cases that every language's helper runs, with Kafka's own client. docs/design/tests.md describes their format. */
class CasesTest {
  private static final ObjectMapper JSON = new ObjectMapper();

  private final List<Ottla.FaultHandle> faults = new ArrayList<>();
  private Ottla ottla;
  /** The current step's parameters. Reading one removes it, so that an unused one is noticed. */
  private ObjectNode params;
  private FutureTask<String> sending;
  private FutureTask<Void> consuming;
  private volatile boolean isLeaving;
  private Path table;

  static Iterable<JsonNode> cases() throws Exception {
    return JSON.readTree(CasesTest.class.getResource("/cases.json"));
  }

  @ParameterizedTest
  @MethodSource("cases")
  void runs(JsonNode one) throws Exception {
    var options = new Ottla.Options().brokers(one.path("brokers").asInt(1));
    one.path("settings").properties().forEach(setting -> options.setting(setting.getKey(), setting.getValue().asText()));
    try (var started = Ottla.start(options)) {
      ottla = started;
      for (var step : one.get("do")) {
        var name = step.get(0).asText();
        var expected = step.path(2);
        params = step.get(1).deepCopy();
        if (expected.has("fails")) {
          var error = assertThrows(AssertionError.class, () -> step(name), step.toString());
          assertTrue(error.getMessage().contains(expected.get("fails").asText()), step + " gave " + error);
        } else {
          JsonNode found = JSON.valueToTree(step(name));
          assertTrue(expected.isMissingNode() || matches(expected, found), step + " gave " + found);
        }
        assertTrue(params.isEmpty(), "the helper lacks " + params);
      }
    } finally {
      isLeaving = true;
    }
    assertFalse(table != null && Files.exists(table), table + " is left");
  }

  private static boolean matches(JsonNode expected, JsonNode found) {
    if (expected.isObject()) {
      return expected.properties().stream().allMatch(field -> found.has(field.getKey()) && matches(field.getValue(), found.get(field.getKey())));
    }
    if (expected.isArray()) {
      for (int at = 0; at < expected.size(); at++) {
        if (expected.get(at).asText().equals("...")) {
          return true;
        }
        if (!found.has(at) || !matches(expected.get(at), found.get(at))) {
          return false;
        }
      }
      return found.isArray() && found.size() == expected.size();
    }
    return expected.asText().equals(">0") ? found.asLong() > 0 : expected.toString().equals(found.toString());
  }

  private JsonNode take(String key) {
    return params.has(key) ? params.remove(key) : JSON.missingNode();
  }

  private String text(String key) {
    return take(key).textValue();
  }

  private int number(String key) {
    return take(key).asInt();
  }

  private Object step(String name) throws Exception {
    switch (name) {
      case "hits" -> {
        var fault = faults.get(number("fault") - 1);
        if (params.has("within")) {
          fault.await(number("wait"), text("within"));
        } else {
          fault.await(number("wait"));
        }
        return fault.hits();
      }
      case "seen" -> {
        var wait = number("wait");
        var within = text("within");
        return (within == null ? ottla.seen(fault(), wait) : ottla.seen(fault(), wait, within)).stream().map(CasesTest::json).toList();
      }
      case "settled" -> {
        return ottla.settled(settled());
      }
      case "addresses" -> {
        return Map.of("brokers", ottla.brokers().size(), "schema_registries", ottla.schemaRegistries().size(),
            "iceberg_catalogs", ottla.icebergCatalogs().size(), "rest_urls", ottla.restUrls().size());
      }
      case "post" -> {
        return post();
      }
      case "records" -> {
        return records();
      }
      case "table" -> awaitTable();
      case "produce" -> {
        send();
        sent();
      }
      case "send" -> send();
      case "sent" -> sent();
      case "consume" -> consume();
      case "leave" -> {
        isLeaving = true;
        consuming.get();
      }
      default -> control(name);
    }
    return null;
  }

  private void control(String name) {
    switch (name) {
      case "fault" -> faults.add(ottla.fault(fault()));
      case "release" -> faults.get(number("fault") - 1).release();
      case "remove" -> faults.get(number("fault") - 1).remove();
      case "rebalance" -> ottla.rebalance(text("group"));
      case "lead" -> ottla.lead(text("topic"), number("partition"), number("broker"));
      case "later" -> {
        if (params.has("topic")) {
          ottla.laterForTopic(text("span"), text("topic"));
        } else if (params.has("client")) {
          ottla.laterForClient(text("span"), text("client"));
        } else {
          ottla.laterForTransaction(text("span"), text("transaction"));
        }
      }
      case "broker" -> {
        var node = ottla.broker(number("broker"));
        Map.<String, Runnable>of("kill", node::kill, "stop", node::stop, "freeze", node::freeze, "start", node::start).get(text("act")).run();
      }
      case "disk" -> ottla.broker(number("broker")).disk(text("health"));
      case "save" -> ottla.save(text("name"));
      case "load" -> ottla.load(text("name"));
      case "topic" -> ottla.topic(text("name"), topicOptions());
      case "end" -> ottla.endTest();
      default -> throw new IllegalArgumentException("the helper has no control " + name);
    }
  }

  /** The names of the parameters that are left. */
  private List<String> keys() {
    return params.properties().stream().map(Map.Entry::getKey).toList();
  }

  private Fault fault() {
    var fault = params.has("api") ? Fault.on(text("api")) : Fault.onAny();
    for (var key : keys()) {
      var value = take(key);
      fault = switch (key) {
        case "topic" -> fault.topic(value.asText());
        case "partition" -> fault.partition(value.asInt());
        case "group" -> fault.group(value.asText());
        case "transaction" -> fault.transaction(value.asText());
        case "client" -> fault.client(value.asText());
        case "broker" -> fault.broker(value.asInt());
        case "skip" -> fault.skip(value.asInt());
        case "times" -> value.isTextual() ? fault.always() : fault.times(value.asInt());
        case "error" -> fault.error(value.asText());
        case "delay" -> fault.delay(value.asText());
        case "hold" -> fault.hold();
        case "disconnect" -> fault.disconnect();
        case "silence" -> fault.silence();
        case "after" -> fault.after();
        default -> throw new IllegalArgumentException("the helper lacks " + key);
      };
    }
    return fault;
  }

  private Settled settled() {
    var settled = Settled.group(text("group"));
    for (var key : keys()) {
      settled = switch (key) {
        case "members" -> settled.members(number(key));
        case "lag" -> settled.lag(number(key));
        case "within" -> settled.within(text(key));
        default -> throw new IllegalArgumentException("the helper lacks " + key);
      };
    }
    return settled;
  }

  private TopicOptions topicOptions() {
    var options = new TopicOptions();
    for (var key : keys()) {
      var value = take(key);
      switch (key) {
        case "partitions" -> options.partitions(value.asInt());
        case "replicas" -> options.replicas(value.asInt());
        case "keep" -> options.keep();
        case "settings" -> value.properties().forEach(setting -> options.setting(setting.getKey(), setting.getValue().asText()));
        default -> throw new IllegalArgumentException("the helper lacks " + key);
      }
    }
    return options;
  }

  private static JsonNode json(SeenRequest request) {
    ObjectNode json = JSON.valueToTree(request);
    return json.set("records", JSON.valueToTree(request.records().stream().map(CasesTest::json).toList()));
  }

  private static JsonNode json(SeenRequest.SeenRecord record) {
    var json = JSON.createObjectNode().put("topic", record.topic()).put("partition", record.partition());
    json.set("key", json(record.key(), record.keyBytes()));
    json.set("value", json(record.value(), record.valueBytes()));
    json.set("headers", JSON.valueToTree(record.raw().get("headers")));
    var headers = json.putArray("header_list");
    record.headerList().forEach(header -> headers.addObject().put("name", header.name()).set("value", json(header.value(), header.valueBytes())));
    return json;
  }

  private static JsonNode json(String text, byte[] bytes) {
    return JSON.valueToTree(text != null || bytes == null ? text : Map.of("base64", Base64.getEncoder().encodeToString(bytes)));
  }

  private void send() {
    var value = params.has("hex") ? HexFormat.of().parseHex(text("hex")) : text("value").getBytes(UTF_8);
    var record = new ProducerRecord<>("orders", number("partition"), text("key"), value);
    take("headers").forEach(header -> record.headers().add(header.get(0).asText(), header.get(1).asText().getBytes(UTF_8)));
    Map<String, Object> settings = Map.of("bootstrap.servers", ottla.bootstrap(), "client.id", "shop", "retry.backoff.ms", 10);
    sending = new FutureTask<>(() -> {
      try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
        producer.send(record).get();
        return null;
      } catch (ExecutionException failed) {
        return Errors.forException(failed.getCause()).name();
      }
    });
    new Thread(sending).start();
  }

  private void sent() throws Exception {
    if (sending.get() != null) {
      throw new AssertionError(sending.get());
    }
  }

  private KafkaConsumer<String, String> consumer(Map<String, Object> more) {
    var settings = new HashMap<>(more);
    settings.put("bootstrap.servers", ottla.bootstrap());
    return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
  }

  private void consume() {
    var consumer = consumer(Map.of("group.id", "billing", "client.id", "till", "auto.offset.reset", "earliest",
        "heartbeat.interval.ms", 50, "auto.commit.interval.ms", 50, "fetch.max.wait.ms", 50));
    consuming = new FutureTask<>(() -> {
      try (consumer) {
        consumer.subscribe(List.of("orders"));
        while (!isLeaving) {
          consumer.poll(Duration.ofMillis(50));
        }
      }
      return null;
    });
    new Thread(consuming).start();
  }

  private long records() {
    try (var consumer = consumer(Map.of())) {
      var orders = new TopicPartition("orders", 0);
      return consumer.endOffsets(List.of(orders)).get(orders) - consumer.beginningOffsets(List.of(orders)).get(orders);
    }
  }

  private int post() throws Exception {
    var request = HttpRequest.newBuilder(URI.create(ottla.restUrl() + "/topics/orders"))
        .header("Content-Type", "application/vnd.kafka.json.v2+json")
        .POST(BodyPublishers.ofString("{\"records\": [{\"value\": 1}]}"));
    return HttpClient.newHttpClient().send(request.build(), BodyHandlers.discarding()).statusCode();
  }

  private void awaitTable() throws Exception {
    var client = HttpClient.newHttpClient();
    var request = HttpRequest.newBuilder(URI.create(ottla.icebergCatalog() + "/v1/namespaces/kafka/tables/orders")).build();
    for (var deadline = Instant.now().plusSeconds(60); table == null && Instant.now().isBefore(deadline); Thread.sleep(50)) {
      var location = JSON.readTree(client.send(request, BodyHandlers.ofString()).body()).at("/metadata/location").textValue();
      table = location == null ? null : Path.of(URI.create(location));
    }
    assertTrue(table != null && Files.exists(table), "the table is at " + table);
  }
}
