package project;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import ottla.Ottla;
import ottla.OttlaExtension;

/** The schema registry of a test's broker. */
@ExtendWith(OttlaExtension.class)
class SchemasTest {
  @Test
  void registersAndReads(Ottla ottla) throws Exception {
    assertEquals(List.of(ottla.schemaRegistry()), ottla.schemaRegistries());
    var client = HttpClient.newHttpClient();
    var versions = ottla.schemaRegistry() + "/subjects/orders-value/versions";
    var register = HttpRequest.newBuilder(URI.create(versions))
        .header("Content-Type", "application/json")
        .POST(BodyPublishers.ofString("{\"schema\": \"\\\"string\\\"\"}"));
    assertEquals(200, client.send(register.build(), BodyHandlers.discarding()).statusCode());
    var read = HttpRequest.newBuilder(URI.create(versions + "/latest/schema"));
    assertEquals("\"string\"", client.send(read.build(), BodyHandlers.ofString()).body());
  }

  @Test
  void appliesAFile(@TempDir Path directory) throws Exception {
    var file = Files.writeString(directory.resolve("a.yaml"), "schemas: [{subject: declared, type: json, schema: '{}'}]");
    try (var ottla = Ottla.start(new Ottla.Options().apply(file.toString()))) {
      var read = HttpRequest.newBuilder(URI.create(ottla.schemaRegistry() + "/subjects")).build();
      assertEquals("[\"declared\"]", HttpClient.newHttpClient().send(read, BodyHandlers.ofString()).body());
    }
  }

  @Test
  void canBeOff() {
    try (var ottla = Ottla.start(new Ottla.Options().setting("ottla.schema.registry.listener", ""))) {
      assertEquals("", ottla.schemaRegistry());
    }
  }
}
