import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.serde.avro.NonRecordContainer;
import io.apicurio.registry.utils.converter.avro.AvroData;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.HashMap;
import java.util.Map;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/** Writes Connect's data as Confluent's converter does, with Apicurio's copy of its mapping to Avro. */
public final class AvroConverter implements Converter {
  private final AvroData data = new AvroData(100);
  private final ObjectMapper json = new ObjectMapper();
  private final Map<org.apache.avro.Schema, Integer> ids = new HashMap<>();
  private String subjects = "";

  @Override
  public void configure(Map<String, ?> configs, boolean isKey) {
    subjects = configs.get("registry") + "/subjects/%s-" + (isKey ? "key" : "value") + "/versions";
  }

  @Override
  public byte[] fromConnectData(String topic, Schema schema, Object value) {
    if (value == null) {
      return null;
    }
    var avro = data.fromConnectSchema(schema);
    var record = data.fromConnectData(schema, value);
    var bytes = new ByteArrayOutputStream();
    try (var out = new DataOutputStream(bytes)) {
      if (!ids.containsKey(avro)) {
        ids.put(avro, register(topic, avro));
      }
      out.writeByte(0);
      out.writeInt(ids.get(avro));
      new GenericDatumWriter<>(avro)
          .write(
              record instanceof NonRecordContainer<?> plain ? plain.getValue() : record,
              EncoderFactory.get().directBinaryEncoder(out, null));
    } catch (IOException | InterruptedException error) {
      throw new DataException(error);
    }
    return bytes.toByteArray();
  }

  private int register(String topic, org.apache.avro.Schema avro)
      throws IOException, InterruptedException {
    var body = json.writeValueAsString(Map.of("schema", avro.toString()));
    var request =
        HttpRequest.newBuilder(URI.create(subjects.formatted(topic)))
            .version(HttpClient.Version.HTTP_1_1)
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(body));
    var response =
        HttpClient.newHttpClient().send(request.build(), HttpResponse.BodyHandlers.ofString());
    return json.readTree(response.body()).required("id").asInt();
  }

  @Override
  public SchemaAndValue toConnectData(String topic, byte[] value) {
    throw new UnsupportedOperationException("only source connectors use it");
  }
}
