import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Random;
import java.util.SplittableRandom;

/** Generates and mutates the JSON of schemas. Most are valid. */
final class RandomAvroSchema {
    private static final ObjectMapper JSON = new ObjectMapper();
    private final SplittableRandom random;
    private final List<String> names = new ArrayList<>();

    RandomAvroSchema(SplittableRandom random) {
        this.random = random;
    }

    JsonNode type(int depth, String namespace) {
        return switch (depth == 0 && !oneIn(6) ? 11 : random.nextInt(depth > 3 ? 7 : 12)) {
            case 0, 1, 2 -> oneIn(5) ? annotated(typed(primitive())) : new TextNode(primitive());
            case 3, 4 -> annotated(logical(namespace));
            case 5 -> annotated(named("fixed", namespace).put("size", random.nextInt(4)));
            case 6 -> annotated(named("enum", namespace).set("symbols", JSON.createArrayNode().add("A").add("B")));
            case 7 -> annotated(typed("array").set("items", typeOrReference(depth, namespace)));
            case 8 -> annotated(typed("map").set("values", typeOrReference(depth, namespace)));
            case 9, 10 -> union(depth, namespace);
            default -> record(depth, namespace);
        };
    }

    private JsonNode typeOrReference(int depth, String namespace) {
        if (names.isEmpty() || !oneIn(4)) {
            return type(depth + 1, namespace);
        }
        String name = names.get(random.nextInt(names.size()));
        boolean isShort = namespaceOf(name).equals(namespace) && oneIn(2);
        return new TextNode(isShort ? name.substring(name.lastIndexOf('.') + 1) : name);
    }

    private JsonNode union(int depth, String namespace) {
        ArrayNode union = JSON.createArrayNode();
        do {
            JsonNode branch = typeOrReference(depth, namespace);
            union.add(branch.isArray() ? typed("array").set("items", branch) : branch);
        } while (oneIn(3));
        return oneIn(4) ? union : union.insert(random.nextInt(2), "null");
    }

    private JsonNode record(int depth, String enclosing) {
        ObjectNode record = named(oneIn(20) ? "error" : "record", enclosing);
        String namespace = namespaceOf(names.get(names.size() - 1));
        ArrayNode fields = record.putArray("fields");
        for (int count = random.nextInt(4) + (depth == 0 ? 1 : 0); count > 0; count--) {
            JsonNode type = type(depth + 1, namespace);
            ObjectNode field = JSON.createObjectNode().put("name", "f" + count).set("type", type);
            if (oneIn(3)) field.putRawValue("default", new RawValue(likelyDefault(type)));
            if (oneIn(8)) field.put("order", pick("ascending", "descending", "IGNORE"));
            fields.add(annotated(field));
        }
        return annotated(record);
    }

    private String likelyDefault(JsonNode type) {
        if (type.isArray()) {
            return likelyDefault(type.get(random.nextInt(type.size())));
        }
        return switch ((type.isObject() ? type.get("type") : type).asText()) {
            case "boolean" -> "true";
            case "int", "long" -> pick("-0", "7", "-2147483648");
            case "float", "double" -> pick("1", "0.10", "1e7", "-25e-5", "\"NaN\"", "\"1.50\"");
            case "string", "bytes", "fixed", "enum" -> pick("\"A\"", "\"\\u00ff\"");
            case "array" -> oneIn(2) ? "[]" : "[" + likelyDefault(type.get("items")) + "]";
            case "map" -> oneIn(2) ? "{}" : "{\"k\":" + likelyDefault(type.get("values")) + "}";
            case "record", "error" -> {
                var members = new ArrayList<String>();
                type.get("fields").forEach(field -> members.add(field.get("name") + ":" + likelyDefault(field.get("type"))));
                yield "{" + String.join(",", members) + "}";
            }
            default -> "null";
        };
    }

    private ObjectNode logical(String namespace) {
        return switch (random.nextInt(5)) {
            case 0 -> typed("int").put("logicalType", pick("date", "time-millis", "time-micros"));
            case 1 -> typed("long").put("logicalType", pick("time-", "timestamp-", "local-timestamp-") + pick("millis", "micros", "nanos"));
            case 2 -> (oneIn(2) ? typed("string") : named("fixed", namespace).put("size", 16)).put("logicalType", "uuid");
            default -> (oneIn(2) ? typed("bytes") : named("fixed", namespace).put("size", random.nextInt(1, 30)))
                .put("logicalType", "decimal").put("precision", random.nextInt(50)).put("scale", random.nextInt(8));
        };
    }

    private ObjectNode named(String keyword, String enclosing) {
        String namespace = pick(enclosing, enclosing, "a", "a.b", "");
        String name = names.size() == 1 && !namespace.isEmpty() && oneIn(5) ? "enum" : "T" + names.size();
        String full = namespace.isEmpty() ? name : namespace + "." + name;
        names.add(full);
        ObjectNode type = typed(keyword).put("name", pick(name, full));
        return namespace.equals(enclosing) && oneIn(2) ? type : type.put("namespace", namespace);
    }

    /** Adds optional attributes, and shuffles them all. */
    private ObjectNode annotated(ObjectNode node) {
        if (oneIn(6)) node.put("doc", pick("", "a \"b\" /* c */\n", "é\u001f😀"));
        if (oneIn(8)) node.putArray("aliases").add(pick("Old", "a.Old")).add(pick("Old", "z.Older"));
        while (oneIn(6)) node.putRawValue(pick("z", "k", "connect.name"), literal());
        var members = new ArrayList<>(node.properties());
        Collections.shuffle(members, new Random(random.nextLong()));
        var shuffled = new LinkedHashMap<String, JsonNode>();
        members.forEach(member -> shuffled.put(member.getKey(), member.getValue()));
        return node.removeAll().setAll(shuffled);
    }

    JsonNode mutate(JsonNode schema) {
        ObjectNode holder = JSON.createObjectNode().set("type", schema.deepCopy());
        do {
            var nodes = new ArrayList<ObjectNode>();
            collectObjects(holder, nodes);
            change(nodes.get(random.nextInt(nodes.size())));
        } while (oneIn(2));
        return holder.get("type");
    }

    private static void collectObjects(JsonNode node, List<ObjectNode> found) {
        if (node instanceof ObjectNode object) found.add(object);
        node.forEach(child -> collectObjects(child, found));
    }

    private void change(ObjectNode node) {
        if (node.has("name") && oneIn(4)) {
            String name = node.get("name").asText();
            if (oneIn(2)) node.putArray("aliases").add(name).add(pick("Old", "f1"));
            node.put("name", pick(name + "x", name + "x", "moved." + name, name + "-"));
        } else if (node.get("fields") instanceof ArrayNode fields) {
            JsonNode removed = fields.remove(random.nextInt(fields.size() + 1));
            if (removed == null) fields.addObject().put("name", "added").set("type", type(3, ""));
            else if (oneIn(2)) fields.add(removed);
        } else if (node.get("symbols") instanceof ArrayNode symbols) {
            if (oneIn(2)) symbols.remove(0);
            if (oneIn(2)) symbols.add("C");
            if (oneIn(2)) node.put("default", pick("A", "B"));
        } else if (node.has("size")) {
            node.put("size", random.nextInt(-1, 5));
        } else if (oneIn(6)) {
            node.putRawValue("default", literal());
        } else {
            String key = node.has("items") ? "items" : node.has("values") ? "values" : "type";
            node.remove("default");
            if (node.get(key) instanceof ArrayNode union) union.add(primitive()).remove(random.nextInt(4));
            else if (oneIn(2)) node.set(key, JSON.createArrayNode().add(primitive()).add(node.get(key)));
            else node.put(key, primitive());
        }
    }

    private RawValue literal() {
        String number = random.nextInt(1, 100_000) + "e" + random.nextInt(-20, 8);
        return new RawValue(pick(number, "null", "1.0", "4294967296", "\"A\"", "[1.50,false]", "{}", "{\"b\":1,\"a\":[]}"));
    }

    private static String namespaceOf(String name) {
        return name.substring(0, Math.max(0, name.lastIndexOf('.')));
    }

    private static ObjectNode typed(String keyword) {
        return JSON.createObjectNode().put("type", keyword);
    }

    private String primitive() {
        return pick("null", "boolean", "int", "long", "float", "double", "bytes", "string");
    }

    private String pick(String... choices) {
        return choices[random.nextInt(choices.length)];
    }

    private boolean oneIn(int count) {
        return random.nextInt(count) == 0;
    }
}
