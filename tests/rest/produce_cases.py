"""Real clients produce through a follower, and Kafka clients judge the stored bytes and their partitions."""

import codecs
import gzip
import json
import struct
from typing import Any

from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from deployment import WAIT, Brokers, Run
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from kafka_bridge_client import KafkaBridgeProducer, Message
from kafka_bridge_client.exceptions import KafkaBridgeTopicNotFoundError
from rest_client import AVRO, BINARY, JSON, TIMEOUT, V3, Api, curl, kafka_mcp, same, to_base64, v3_path
from support.broker import OttlaDev

BIG = 2**53 + 1
AVRO_ORDER = json.dumps({"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"], "default": None}]})
JSON_ORDER = json.dumps({"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}, "note": {"type": "string"}}, "required": ["id"]})
PROTOBUF_ORDER = 'syntax = "proto3"; package shop; message Order { int64 id = 1; string note = 2; }'
ORDER = {"id": BIG, "note": "größe 😀"}
#: For each format, the schema and `ORDER` as a request has it.
FORMATS = {"avro": (AVRO_ORDER, {**ORDER, "note": {"string": ORDER["note"]}}), "jsonschema": (JSON_ORDER, ORDER), "protobuf": (PROTOBUF_ORDER, ORDER)}


def protobuf_order() -> Any:
    field = descriptor_pb2.FieldDescriptorProto
    fields = [field(name="id", number=1, type=field.TYPE_INT64), field(name="note", number=2, type=field.TYPE_STRING)]
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", syntax="proto3", message_type=[{"name": "Order", "field": fields}])
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def deserialize(brokers: Brokers, form: str, topic: str, data: bytes | None, part: str = MessageField.VALUE) -> Any:
    context = SerializationContext(topic, part)
    if form == "avro":
        return AvroDeserializer(brokers.registry())(data, context)
    if form == "jsonschema":
        return JSONDeserializer(None, schema_registry_client=brokers.registry())(data, context)
    fields = json_format.MessageToDict(ProtobufDeserializer(protobuf_order())(data, context))
    return {**fields, "id": int(fields["id"])}


def dev(run: Run) -> None:
    """curl produces to a new topic of `ottla dev`, and fetches the record."""
    broker = run.stack.enter_context(OttlaDev(run.binary, "--rest-port", 0))
    url = broker.ready_line["rest_url"]
    same(broker.ready_line["rest_urls"], [url], "rest_urls")
    status, body = curl(f"{url}/topics/orders/partitions/0", "-H", f"Content-Type: {JSON}", "-d", '{"records":[{"key":"a","value":{"id":1}}]}')
    same((status, json.loads(body)["offsets"]), (200, [{"partition": 0, "offset": 0, "error_code": None, "error": None}]), "the produce response")
    status, body = curl(f"{url}/topics/orders/partitions/0/records?offset=0", "-H", f"Accept: {JSON}")
    same((status, [(record["key"], record["value"]) for record in json.loads(body)]), (200, [("a", {"id": 1})]), "the fetch response")
    same(Api(url).get("/topics").json(), ["orders"], "the topics")
    same(run.broker({"ottla.rest.listener": None}).nodes[0].ready_line.get("rest_url"), None, "rest_url of `ottla serve` by default")


def bridge_client(run: Run) -> None:
    """kafka-bridge-client produces JSON and bytes, and each key reaches the partition that Java's producer chooses."""
    brokers = run.cluster()
    topic, reference = brokers.create("orders", 5), brokers.create("reference", 5)
    client = KafkaBridgeProducer(brokers.api().url, TIMEOUT)
    keys = [f"k{'é' * (number % 7)}{number}" for number in range(100)]
    assert client.sends(topic, [Message(key=key, value={"z": key, "a": [1, None]}) for key in keys])
    assert client.sends(topic, [Message(key=key, value=bytes(range(256))) for key in keys], binary=True)
    # The client escapes characters outside ASCII, and Confluent's proxy stores them as UTF-8.
    expected = [(f'"{key}"'.encode(), f'{{"z":"{key}","a":[1,null]}}'.encode()) for key in keys] + [(key.encode(), bytes(range(256))) for key in keys]
    producer = brokers.producer({"partitioner": "murmur2_random", "enable.idempotence": True})
    for key, value in expected:
        producer.produce(reference, value, key)
    same(producer.flush(TIMEOUT), 0, "unsent records")
    for partition in range(5):
        stored, wanted = ([(record.key, record.value) for record in brokers.consume(name, partition)] for name in (topic, reference))
        assert wanted
        same(stored, wanted, f"partition {partition}")
    keyless = brokers.api().produce(topic, *range(20)).json()["offsets"]
    same(len({result["partition"] for result in keyless}), 1, "partitions of one request without keys")
    try:
        client.send("missing", Message(key=None, value="lost"))
    except KafkaBridgeTopicNotFoundError:
        return
    raise AssertionError("the client reported success for a missing topic")


def mcp_client(run: Run) -> None:
    """kafka-mcp finds the cluster's id, and produces every v3 type."""
    brokers = run.cluster()
    plain = brokers.create("plain", 2)
    for form, (schema, data) in FORMATS.items():
        brokers.api().produce_v3(brokers.create(form), {"value": {"type": form.upper(), "schema": schema, "data": data}}).json()
    common = {"topic": plain, "partition_id": 1}
    *results, missing = kafka_mcp(brokers.api(), [
        {**common, "value": {"b": 1, "a": 2}, "key": "k", "headers": [{"name": "trace", "value": to_base64(b"\xff")}]},
        {**common, "value": "größe", "key": "k", "value_format": "STRING"}, {**common, "value": to_base64(b"\0\xff"), "value_format": "BINARY"},
        *({"topic": form, "value": data, "value_format": form.upper()} for form, (_, data) in FORMATS.items()), {"topic": "missing", "value": 1}])
    same([result.get("offset", result) for result in results], [0, 1, 2, 1, 1, 1], "offsets")
    assert "API error: 404" in missing["raised"], missing
    expected = [(b'"k"', b'{"b":1,"a":2}', [("trace", b"\xff")]), (b"k", "größe".encode(), []), (None, b"\0\xff", [])]
    same([(record.key, record.value, record.headers) for record in brokers.consume(plain, 1)], expected, "records")
    for form in FORMATS:
        same(deserialize(brokers, form, form, brokers.values(form)[1]), ORDER, form)


def schemas(run: Run) -> None:
    """Confluent's deserializers read Avro, JSON Schema and Protobuf, however a v2 or v3 request names the schema."""
    brokers = run.cluster()
    api = brokers.api()
    for form, (schema, data) in FORMATS.items():
        topic, media_type, records = brokers.create(form), f"application/vnd.kafka.{form}.v2+json", [{"key": data, "value": data}]
        first = api.post(f"/topics/{topic}", {"key_schema": schema, "value_schema": schema, "records": records}, media_type).json()
        ids = {name: first[name] for name in ("key_schema_id", "value_schema_id")}
        api.post(f"/topics/{topic}", {**ids, "records": records}, media_type).json()
        choices = [{}, {"type": form.upper()}, {"schema_id": ids["value_schema_id"]}, {"schema_version": 1}, {"type": form.upper(), "schema": schema},
                   {"subject": f"{topic}-value"}]
        results = api.produce_v3(topic, *({"key": {**choice, "data": data}, "value": {**choice, "data": data}} for choice in choices)).lines()
        stored = brokers.consume(topic)
        same([(result["offset"], result["value"]["type"], result["value"]["size"]) for result in results],
             [(record.offset, form.upper(), len(record.value or b"")) for record in stored[2:]], "v3 results")
        same(len({(record.key, record.value) for record in stored}), 1, f"different encodings of one {form} record")
        same((stored[0].value or b"")[:5], struct.pack(">bi", 0, ids["value_schema_id"]), "the prefix")
        same(deserialize(brokers, form, topic, stored[0].key, MessageField.KEY), ORDER, f"the {form} key")
        same(deserialize(brokers, form, topic, stored[0].value), ORDER, f"the {form} value")
        lines = brokers.ottla("consume", topic, "--exit-at-end", "--offset", "start", "--format", "json")
        printed = json.loads(lines.splitlines()[0])
        same(api.fetch(topic, 0, accept=JSON).json()[0]["value"], printed["decoded"]["value"], "a fetch, compared with `ottla consume`")
    serialized = AvroSerializer(brokers.registry(), AVRO_ORDER)(ORDER, SerializationContext("avro", MessageField.VALUE))
    same(brokers.values("avro")[0], serialized, "the bytes of Confluent's serializer")
    for strategy, subject in (("RECORD_NAME", "shop.Order"), ("TOPIC_RECORD_NAME", "avro-shop.Order")):
        value = {"type": "AVRO", "schema": AVRO_ORDER, "subject_name_strategy": strategy, "data": FORMATS["avro"][1]}
        same(api.produce_v3("avro", {"value": value}).json()["value"]["subject"], subject, strategy)


def stored_bytes(run: Run) -> None:
    """JSON keeps its order and digits, null is a tombstone, v3 keeps headers and timestamps, and large batches are split."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    body = b'{"records": [{"key": "k", "value": { "z" : 1.10, "a": [1e400, -0, 123456789012345678901234567890], "s": "a  b" }}, {"key": 7, "value": null}]}'
    api.post(f"/topics/{topic}", body).json()
    headers = [{"name": "a", "value": "AP8="}, {"name": "a", "value": None}, {"name": "ü", "value": ""}]
    record = {"timestamp": "2021-03-04T06:06:07.089+01:00", "headers": headers, "value": {"type": "STRING", "data": ""}}
    result = api.post(f"/kafka{v3_path(topic)}", record, V3).json()
    cluster_id = api.get("/v3/clusters").json()["data"][0]["cluster_id"]
    same(result, {"error_code": 200, "cluster_id": cluster_id, "topic_name": topic, "partition_id": 0, "offset": 2,
                  "timestamp": "2021-03-04T05:06:07.089Z", "value": {"size": 0, "type": "STRING"}}, "the v3 result")
    stored = brokers.consume(topic)
    compact = b'{"z":1.10,"a":[1e400,-0,123456789012345678901234567890],"s":"a  b"}'
    same([(one.key, one.value) for one in stored], [(b'"k"', compact), (b"7", None), (None, b"")], "keys and values")
    same((stored[2].timestamp, stored[2].headers), (1614834367089, [("a", b"\0\xff"), ("a", None), ("ü", b"")]), "the timestamp and the headers")
    assert compact in api.fetch(topic, 0, accept=JSON).body, "a fetch changed the JSON"

    small, values = brokers.create("small", 1, {"max.message.bytes": 1000}), [f"{number:0200}" for number in range(100)]
    same([result["offset"] for result in api.produce(small, *values).json()["offsets"]], list(range(100)), "offsets of a split batch")
    same(brokers.values(small), [f'"{value}"'.encode() for value in values], "values of a split batch")

    same(sorted(api.get("/brokers").json()["brokers"]), [0, 1, 2], "brokers")
    same(api.get("/topics").json(), [topic, small], "topics")
    described = api.get(f"/topics/{small}").json()
    same((described["name"], described["configs"]["max.message.bytes"]), (small, "1000"), "the topic")
    partition = api.get(f"/topics/{small}/partitions/0").json()
    same([(replica["broker"], replica["leader"]) for replica in partition["replicas"]], [(1, True), (2, False), (0, False)], "replicas")
    same(api.offsets(small), (0, 100), "offsets")


def encodings(run: Run) -> None:
    """curl sends files that were saved on Windows, gzip, a chunked body, and one that waits for `100 Continue`."""
    brokers = run.broker()
    topic, url = brokers.create("orders"), brokers.api().url
    v2 = '{\r\n  "records": [\r\n    {"value": "größe 😀"}\r\n  ]\r\n}\r\n'
    v3 = '{"value": {"type": "JSON",\r\n "data": "größe 😀"}}\r\n\r\n'
    count = 0
    for path, media_type, text in ((f"/topics/{topic}", JSON, v2), (v3_path(topic), V3, v3)):
        files = {"CRLF": text.encode(), "UTF-8 with BOM": text.encode("utf-8-sig"), "UTF-16LE": codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
                 "UTF-16BE": codecs.BOM_UTF16_BE + text.encode("utf-16-be")}
        for name, data in files.items():
            for header in ("Accept: */*", "Content-Encoding: gzip", "Transfer-Encoding: chunked", "Expect: 100-continue"):
                sent = gzip.compress(data) if "gzip" in header else data
                status, body = curl(url + path, "-H", f"Content-Type: {media_type}", "-H", header, "--data-binary", "@-", stdin=sent)
                same(status, 200, f"{name} to {path} with {header}: {body!r}")
                count += 1
    same(brokers.values(topic), ['"größe 😀"'.encode()] * count, "values")
    wrapped = to_base64(bytes(60)) + "\r\n" + to_base64(b"end") + "\r\n"
    brokers.api().post(f"/topics/{topic}", {"records": [{"value": wrapped}]}, BINARY).json()
    brokers.api().post(f"/topics/{topic}", '{"records":[{"value":"größe"}]}'.encode("latin-1"), f"{JSON}; charset=ISO-8859-1").json()
    same(brokers.values(topic)[count:], [bytes(60) + b"end", '"größe"'.encode()], "base64 with line breaks, and Latin-1")
    schema = json.dumps(json.loads(AVRO_ORDER), indent=2).replace("\n", "\r\n")
    brokers.api().post(f"/topics/{topic}", {"value_schema": schema, "records": [{"value": {"id": 1, "note": None}}]}, AVRO).json()


def monitoring(run: Run) -> None:
    """The metrics count requests and connections, and `ottla client list` shows the client with its topic."""
    brokers = run.cluster()
    topic, api = brokers.create("orders"), brokers.api().keep_alive()
    for _ in range(3):
        api.produce(topic, 1, 2).json()
    api.fetch(topic, 0).json()
    api.produce(topic).json(422)
    for operation, status, count in (("produce", 200, 3), ("produce", 422, 1), ("fetch", 200, 1)):
        same(brokers.metric("ottla_rest_requests_total", operation=operation, status=status), count, f"{operation} requests with status {status}")
    WAIT.until_equal("ottla_rest_connections", lambda: brokers.metric("ottla_rest_connections"), 1)
    WAIT.until("the client in the list", lambda: "ottla-rest" in brokers.ottla("client", "list", "--topic", topic))
    assert api.connection
    api.connection.close()
    WAIT.until_equal("ottla_rest_connections", lambda: brokers.metric("ottla_rest_connections"), 0)
