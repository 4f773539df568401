"""Bad input gets its documented status and a message that locates the fault, and appends nothing."""

import gzip
import json

from deployment import WAIT, Run
from produce_cases import AVRO_ORDER, FORMATS
from rest_client import AVRO, BINARY, JSON, V3, Api, Response, curl, same, to_base64, v3_path

MIB = 1 << 20
#: A response, its `error_code`, and parts of its message.
Row = tuple[Response, int, list[str]]


def check(rows: dict[str, Row]) -> None:
    """Reports all wrong rows at once."""
    wrong = []
    for name, (response, code, parts) in rows.items():
        body = json.loads(response.body.splitlines()[0])
        status = code // 100 if code > 999 else code
        if (response.status, body.get("error_code")) != (status, code) or not all(part in body.get("message", "") for part in parts):
            wrong.append(f"{name}: expected {code} with {parts}, got {response}")
    assert not wrong, "\n".join(wrong)


def v2_rows(api: Api, other_schema_id: int) -> dict[str, Row]:
    """A bad record follows a good one, which must not be appended either."""
    def second(record: object, media_type: str = JSON, topic: str = "orders") -> Response:
        return api.post(f"/topics/{topic}", {"records": [{"key": "AA==", "value": "AA==", "partition": 0}, record]}, media_type)

    def avro(*records: object, **schemas: object) -> Response:
        return api.post("/topics/orders", {**schemas, "records": records}, AVRO)

    good, order = {"records": [{"value": 1}]}, {"value": {"id": 1, "note": None}}
    return {
        "truncated JSON": (api.post("/topics/orders", b'{"records":[{"value":1},{"value":'), 400, []),
        "text after the JSON": (api.post("/topics/orders", b'{"records":[{"value":1}]} x'), 400, []),
        "not UTF-8": (api.post("/topics/orders", b'{"records":[{"value":"\xe9"}]}'), 400, ["UTF-8"]),
        "not gzip": (api.post("/topics/orders", good, headers={"Content-Encoding": "gzip"}), 400, ["gzip"]),
        "truncated gzip": (api.post("/topics/orders", gzip.compress(json.dumps(good).encode())[:-4], headers={"Content-Encoding": "gzip"}), 400, ["gzip"]),
        "unknown topic": (api.produce("missing", 1), 40401, ["missing"]),
        "unknown partition in the path": (api.post("/topics/orders/partitions/2", good), 40402, ["partition 2"]),
        "unknown partition of a record": (second({"value": 1, "partition": 2}), 40402, ["record 1", "partition 2"]),
        "unknown Accept": (api.post("/topics/orders", good, headers={"Accept": "text/html"}), 406, ["Accept"]),
        "curl's default type": (api.post("/topics/orders", good, "application/x-www-form-urlencoded"), 415, [JSON]),
        "unknown encoding": (api.post("/topics/orders", good, headers={"Content-Encoding": "br"}), 415, ["gzip"]),
        "too many records": (api.post("/topics/orders", {"records": [{"value": 1}] * 100_001}), 413, ["100000"]),
        "too large after gzip": (api.post("/topics/orders", gzip.compress(b" " * 17 * MIB), headers={"Content-Encoding": "gzip"}), 413, []),
        "a record over the limit": (second({"value": "x" * 2 * MIB, "partition": 1}), 413, ["record 1", "max.message.bytes"]),
        "no key schema": (avro({"key": 1, **order}, value_schema=AVRO_ORDER), 42201, ["key_schema"]),
        "no value schema": (avro(order), 42202, ["value_schema"]),
        "another subject's schema": (avro(order, value_schema_id=other_schema_id), 42202, ["orders-value"]),
        "data that does not fit": (avro(order, {"value": {"id": "x", "note": None}}, value_schema=AVRO_ORDER), 42203, ["record 1", "value", "id"]),
        "invalid schema": (avro(order, value_schema='{"type": "record"}'), 42205, ["value"]),
        "no records": (api.produce("orders"), 422, ["no records"]),
        "bad base64": (second({"key": "not base64!"}, BINARY), 422, ["record 1", "key", "base64"]),
        "no key for a compacted topic": (second({"value": 1}, topic="compacted"), 422, ["record 1", "key"]),
    }


def v3_rows(api: Api) -> dict[str, Row]:
    good = {"value": {"type": "JSON", "data": 1}}

    def second(record: object) -> Response:
        return api.produce_v3("orders", good, record)

    rows = {
        "truncated JSON": (api.post(v3_path("orders"), json.dumps(good).encode() + b'{"value":', V3), 400, ["record 1"]),
        "no records": (api.post(v3_path("orders"), b"\r\n", V3), 422, ["no records"]),
        "unknown topic": (api.produce_v3("missing", good), 40401, ["missing"]),
        "unknown partition": (second({**good, "partition_id": -1}), 40402, ["record 1"]),
        "unknown content type": (api.post(v3_path("orders"), good, "text/plain"), 415, [V3]),
        "unknown type": (second({"value": {"type": "XML", "data": 1}}), 422, ["record 1", "value", "type"]),
        "bad base64 in a header": (second({**good, "headers": [{"name": "a", "value": "?"}]}), 422, ["record 1", "header", "base64"]),
        "bad timestamp": (second({**good, "timestamp": "yesterday"}), 422, ["record 1", "timestamp"]),
        "no key schema": (second({"key": {"data": 1}}), 42201, ["record 1", "key"]),
        "no value schema": (second({"value": {"data": 1, "subject": "none"}}), 42202, ["record 1", "value"]),
    }
    for form, (schema, _) in FORMATS.items():
        value = {"type": form.upper(), "subject": form, "schema": schema, "data": {"id": "x", "note": None}}
        rows[f"data that does not fit {form}"] = (second({"value": value}), 42203, ["record 1", "value", "id"])
        rows[f"invalid {form}"] = (second({"value": {**value, "schema": "{"}}), 42205, ["record 1", "value"])
    return {f"v3: {name}": row for name, row in rows.items()}


def get_rows(api: Api) -> dict[str, Row]:
    return {
        "an offset before the start": (api.fetch("trimmed", 1), 400, ["2 to 5"]),
        "an offset after the end": (api.fetch("trimmed", 6), 400, ["2 to 5"]),
        "a negative offset": (api.fetch("trimmed", -1), 400, ["2 to 5"]),
        "the largest offset": (api.fetch("trimmed", 2**63 - 1), 400, ["2 to 5"]),
        "no offset": (api.get("/topics/trimmed/partitions/0/records"), 400, ["offset"]),
        "fetch from an unknown topic": (api.fetch("missing", 0), 40401, ["missing"]),
        "fetch from an unknown partition": (api.fetch("orders", 0, 2), 40402, ["partition 2"]),
        "fetch with an unknown Accept": (api.fetch("orders", 0, accept="text/html"), 406, ["Accept"]),
        "metadata of an unknown topic": (api.get("/topics/missing"), 40401, ["missing"]),
        "a consumer instance": (api.post("/consumers/group", {}), 404, ["not supported"]),
        "administration": (api.post("/v3/clusters/any/topics", {}, V3), 404, ["not supported"]),
        "records:batch": (api.post(f"{v3_path('orders')}:batch", {}, V3), 404, ["not supported"]),
    }


def errors(run: Run) -> None:
    """Each kind of bad input gets its status and message, and no partition grows."""
    brokers = run.cluster()
    api = brokers.api()
    brokers.create("orders", 2)
    brokers.create("compacted", 1, {"cleanup.policy": "compact"})
    api.produce(brokers.create("trimmed"), *range(5)).json()
    brokers.ottla("topic", "trim", "trimmed:0", "--before", 2, "--yes")
    other = api.post(f"/topics/{brokers.create('other')}", {"value_schema": '"int"', "records": [{"value": 1}]}, AVRO).json()["value_schema_id"]
    check({**v2_rows(api, other), **v3_rows(api), **get_rows(api)})
    for header in ("Expect: 100-continue", "Expect:", "Transfer-Encoding: chunked"):
        status, _ = curl(f"{api.url}/topics/orders", "-H", f"Content-Type: {JSON}", "-H", header, "--data-binary", "@-", stdin=b" " * (16 * MIB + 1))
        same(status, 413, f"a body over 16 MiB with {header}")
    same([api.offsets("orders", 0), api.offsets("orders", 1), api.offsets("compacted")], [(0, 0)] * 3, "offsets after the refused requests")


def validation(run: Run) -> None:
    """A topic's schema validation refuses records, and the response says which others are committed."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders", 2, {"ottla.value.schema.validation": "payload"})
    api.post(f"/topics/{topic}/partitions/0", {"value_schema": AVRO_ORDER, "records": [{"value": FORMATS["avro"][1]}]}, AVRO).json()
    valid = brokers.values(topic)[0] or b""
    sent = [(0, valid), (1, valid), (1, valid[:-3])]
    response = api.post(f"/topics/{topic}", {"records": [{"partition": partition, "value": to_base64(value)} for partition, value in sent]}, BINARY)
    check({"a truncated value": (response, 422, ["record 2"]), "no schema id": (api.produce(topic, {"id": 1}), 422, ["record 0"])})
    same([(one["offset"], one["error_code"]) for one in response.json(422)["offsets"]], [(1, None), (None, 422), (None, 422)], "v2 results")
    results = api.produce_v3(topic, *({"partition_id": partition, "value": {"type": "BINARY", "data": to_base64(value)}} for partition, value in sent))
    same([(one.get("offset"), one["error_code"]) for one in results.lines(422)], [(2, 200), (None, 422), (None, 422)], "v3 results")
    same([brokers.values(topic, 0), brokers.values(topic, 1)], [[valid] * 3, []], "values")


def mirror_topic(run: Run) -> None:
    """A mirror topic can be fetched, and a produce request gets 403."""
    source = run.broker(name="source")
    source.api().produce(source.create("orders"), 1, 2).json()
    (run.folder / "old.properties").write_text(f"bootstrap.servers={source.nodes[0].bootstrap}\n")
    mirror = run.broker({"ottla.mirror.config.dir": run.folder})
    mirror.ottla("mirror", "create", "old", "--topics", "orders", "--yes")
    WAIT.until_equal("the copy", lambda: [record["value"] for record in mirror.api().fetch("orders", 0, accept=JSON).json()], [1, 2])
    check({"v2": (mirror.api().produce("orders", 3), 40301, ["mirror"]),
           "v3": (mirror.api().produce_v3("orders", {"value": {"type": "JSON", "data": 3}}), 40301, ["mirror"])})
    same(mirror.api().offsets("orders"), (0, 2), "offsets")


def topic_creation(run: Run) -> None:
    """A produce request creates its topic. A name that the controller refuses gets no status that invites a retry."""
    brokers = run.cluster({"auto.create.topics.enable": "true"})
    for node in brokers.nodes:
        brokers.api(node).produce(f"new.{node}", 1).json()
    brokers.api().post("/topics/malformed", b"{").json(400)
    brokers.api().fetch("unread", 0).json(404)
    WAIT.until_equal("the topics", lambda: brokers.api().get("/topics").json(), ["new.0", "new.1", "new.2"])
    # Kafka treats a period and an underscore as the same character.
    collision = brokers.api().produce("new_0", 1)
    assert collision.status in (404, 422), collision
