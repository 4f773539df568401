package ottla;

import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.List;
import java.util.Map;

/** A request as it came; {@code error} is the first of its answer, or null. */
public record SeenRequest(
    String api, String client, int broker, long at, List<String> topics, Integer acks, List<SeenRecord> records, String error,
    int version, List<String> groups, List<String> transactions, boolean answered) {

  /** An answered request that names no group and no transaction. */
  public SeenRequest(
      String api, String client, int broker, long at, List<String> topics, Integer acks, List<SeenRecord> records, String error) {
    this(api, client, broker, at, topics, acks, records, error, 0, List.of(), List.of(), true);
  }

  /** A record that Produce brought; a key or value that is not text is null here, and has its bytes below. */
  public record SeenRecord(String topic, int partition, String key, String value, Map<String, Object> raw) {
    /** Null if the record has no key. */
    public byte[] keyBytes() {
      return bytes(raw.get("key"));
    }

    /** Null for a tombstone. */
    public byte[] valueBytes() {
      return bytes(raw.get("value"));
    }

    /** All headers, in order. */
    public List<SeenHeader> headerList() {
      var all = ((List<?>) raw.get("header_list")).stream().map(header -> (Map<?, ?>) header);
      return all.map(header -> new SeenHeader((String) header.get("name"), text(header.get("value")), bytes(header.get("value")))).toList();
    }
  }

  /** A header of a record; a value that is not text is only in {@code valueBytes}. */
  public record SeenHeader(String name, String value, byte[] valueBytes) {}

  @SuppressWarnings("unchecked")
  static List<SeenRequest> all(Map<String, Object> answer) {
    return ((List<Map<String, Object>>) answer.get("requests")).stream().map(SeenRequest::of).toList();
  }

  @SuppressWarnings("unchecked")
  private static SeenRequest of(Map<String, Object> seen) {
    var records = ((List<Map<String, Object>>) seen.get("records")).stream().map(SeenRequest::record).toList();
    var acks = (Number) seen.get("acks");
    return new SeenRequest(
        (String) seen.get("api"),
        (String) seen.get("client"),
        ((Number) seen.get("broker")).intValue(),
        ((Number) seen.get("at")).longValue(),
        (List<String>) seen.get("topics"),
        acks == null ? null : acks.intValue(),
        records,
        (String) seen.get("error"),
        ((Number) seen.get("version")).intValue(),
        Json.strings(seen, "groups"),
        Json.strings(seen, "transactions"),
        (Boolean) seen.get("answered"));
  }

  private static SeenRecord record(Map<String, Object> of) {
    var partition = ((Number) of.get("partition")).intValue();
    return new SeenRecord((String) of.get("topic"), partition, text(of.get("key")), text(of.get("value")), of);
  }

  private static byte[] bytes(Object given) {
    if (given instanceof Map<?, ?> coded) {
      return Base64.getDecoder().decode((String) coded.get("base64"));
    }
    return given instanceof String text ? text.getBytes(StandardCharsets.UTF_8) : null;
  }

  private static String text(Object bytes) {
    return bytes instanceof String text ? text : null;
  }
}
