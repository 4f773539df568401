"""Flows about schemas (decoding, searching, sending, the schema pages, ACLs) and about changing partitions and brokers."""
from __future__ import annotations

import base64
import json
import re
import struct
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote
from urllib.request import Request, urlopen

from confluent_kafka import Producer
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient, ResourcePatternType, ResourceType
from playwright.sync_api import Page, expect
from record_flows import expect_list
from sign_in_flows import USERS
from stage import Broker, Stage, until

MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"
ODD_SUBJECT = f"a/b?c#d%20 {MARKUP}"
BIG = 2**53 + 1
STATE = {"type": "enum", "name": "State", "symbols": ["NEW", "SHIPPED"]}
FIELDS = [{"name": "id", "type": "long"}, {"name": "state", "type": STATE}, {"name": "note", "type": "string"}]
ORDER = {"type": "record", "name": "Order", "doc": MARKUP, "fields": FIELDS}
CHANGES: dict[str, dict[str, Any]] = {
    "add-partitions": {"topic": "orders", "total": 9},
    "delete-records": {"topic": "orders", "before": {"0": "1"}},
    "set": {"broker": 1, "key": "message.max.bytes", "value": "2000000"},
    "register-schema": {"subject": "secret-value", "format": "AVRO", "schema": '"int"'},
    "delete-schema": {"subject": "secret-value", "version": 1},
    "delete-subject": {"subject": "secret-value"},
}


def register(broker: Broker, subject: str, schema: object, login: bytes = b"", **fields: object) -> dict[str, Any]:
    body = json.dumps({"schema": schema if isinstance(schema, str) else json.dumps(schema), **fields}).encode()
    headers = {"Content-Type": "application/json", **({"Authorization": f"Basic {base64.b64encode(login).decode()}"} if login else {})}
    with urlopen(Request(f"{broker.ready['schema_registry']}/subjects/{quote(subject, safe='')}/versions", body, headers), timeout=60) as response:
        return json.load(response)


def prefix(schema: dict[str, Any]) -> bytes:
    return struct.pack(">bi", 0, schema["id"])


def avro_long(number: int) -> bytes:
    groups = [(2 * number >> shift) & 127 for shift in range(0, number.bit_length() + 1, 7)]
    return bytes([group | 128 for group in groups[:-1]] + groups[-1:])


def order(number: int, state: int, note: str) -> bytes:
    return avro_long(number) + avro_long(state) + avro_long(len(note)) + note.encode()


def filter_by(page: Page, path: str, operator: str, value: object) -> None:
    page.get_by_label("Field path").fill(path)
    page.get_by_label("Operator").select_option(operator)
    page.get_by_label("Compare to").fill(str(value))
    page.get_by_role("button", name="Filter").click()


def check_page(stage: Stage, page: Page) -> None:
    expect(page.locator("main img")).to_have_count(0)
    stage.accessible(page)


def decoded_records(stage: Stage) -> None:
    """Records are decoded, searched, filtered and deleted, whichever broker leads their partition."""
    broker = stage.broker("log.retention.ms=-1", brokers=3)
    stage.run(broker, "topic", "create", "orders", "--partitions", "3")
    value, key = register(broker, "orders-value", ORDER), register(broker, "orders-key", '"long"')
    odd = register(broker, ODD_SUBJECT, {"type": "object"}, schemaType="JSON")
    records: list[dict[str, Any]] = [{"key": prefix(key) + avro_long(70 + at), "value": prefix(value) + order(BIG + at, 1, f"n{at}")} for at in range(3)]
    records += [
        {"value": order(1, 0, "header" + "x" * 3000 + "tail"), "headers": {"__value_schema_id": b"\1" + uuid.UUID(value["guid"]).bytes}},
        {"value": prefix(odd) + json.dumps({MARKUP: 5}).encode()},
        {"key": b"abcd", "value": json.dumps({"id": BIG + 9, "note": "plain"})},
        {"value": prefix(value) + order(1, 7, "broken")},
    ]
    client = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True})
    for at, record in enumerate(records):
        client.produce("orders", partition=at % 3, timestamp=1000 + at, **record)
    assert client.flush(40) == 0
    url = f"{broker.link}#/topics/orders"
    page = stage.page(f"{url}?from=start&open=0:1")
    expect_list(page, [f'70{{"id":{BIG},"state":"SHIPPED"', "n1", "n2", '"note":"header', MARKUP, "plain", "broken"])
    expect(page.get_by_label("value", exact=True)).to_contain_text('tail"')
    page.get_by_label("Show value as").select_option("hex")
    expect(page.get_by_label("value", exact=True)).to_contain_text("78 78")
    page.locator("[data-row]").last.click()
    expect(page.get_by_text("Not decoded: field state")).to_be_visible()
    check_page(stage, page)
    page.get_by_label("Key decoder").select_option("integer")
    expect(page.locator("td.key").nth(5)).to_have_text("1633837924")
    # An enum's symbol is not in the stored bytes.
    page.get_by_label("Find in records").fill("shipped")
    expect_list(page, ["n0", "n1", "n2"])
    expect(page.get_by_text("matches may be missing")).to_be_visible()
    page.goto(f"{url}?find=71&in=key-is")
    expect_list(page, ["n1"])
    page.goto(url)
    filter_by(page, "id", "gt", BIG)
    expect_list(page, ["plain", "n2", "n1"])
    combine_fields(stage, page)
    filter_by(page, MARKUP, "eq", 5)
    expect_list(page, [MARKUP])
    page.locator("[data-row]").click()
    page.get_by_role("link", name=f"{ODD_SUBJECT}, version 1").click()
    expect(page.get_by_label("Schema", exact=True)).to_contain_text('"type": "object"')
    change_partitions(stage, broker, page)
    change_broker(broker, page)
    stage.run(broker, "topic", "create", "table", "--replication-factor", "1", "--config", "cleanup.policy=compact,delete")
    page.goto(f"{broker.link}#/topics?sort=replicas")
    expect(page.locator("tr > :nth-child(6)")).to_have_text(["Replication factor ↑", "1", "3", "3"])
    expect(page.locator("tr > :nth-child(7)")).to_have_text(["Cleanup policy", "compact, delete", "compact", "delete"])


def combine_fields(stage: Stage, page: Page) -> None:
    """Adds a second field to the filter id > BIG."""
    page.get_by_role("button", name="Add field").click()
    page.get_by_label("Field path 2").fill("state")
    page.get_by_label("Compare to 2").fill("SHIPPED")
    page.get_by_role("button", name="Filter").click()
    expect_list(page, ["n2", "n1"])
    page.get_by_label("Combine fields").select_option("any")
    page.get_by_role("button", name="Filter").click()
    page.reload()
    expect_list(page, ["plain", "n2", "n1", "n0"])
    check_page(stage, page)
    page.get_by_role("button", name="Remove field 1").click()
    page.get_by_role("button", name="Filter").click()
    expect_list(page, ["n2", "n1", "n0"])


def change_partitions(stage: Stage, broker: Broker, page: Page) -> None:
    page.goto(f"{broker.link}#/topics/orders?tab=partitions")
    assert broker.ask("change/delete-records", {"topic": "orders", "before": {"0": "1", "1": "-1"}})[0] == 400
    page.get_by_label("In partition").fill("0")
    page.get_by_label("Before offset").fill("2")
    page.get_by_role("button", name="Delete records…").click()
    expect(page.get_by_role("alert")).to_contain_text("2 records from partition 0")
    for field in ("In partition", "Before offset"):
        page.get_by_label(field).clear()
    expect(page.get_by_role("alert")).to_have_count(0)
    page.get_by_role("button", name="Delete records…").click()
    expect(page.get_by_role("alert")).to_contain_text("7 records from all partitions")
    stage.run(broker, "produce", "orders", "--input", "raw", stdin="after the preview")
    page.get_by_role("button", name="Delete records", exact=True).click()
    expect(page.get_by_text("The records are deleted.")).to_be_visible()
    page.get_by_label("New total").fill("4")
    page.get_by_role("button", name="Add partitions…").click()
    page.get_by_role("button", name="Add partitions", exact=True).click()
    expect(page.locator("tbody tr")).to_have_count(4)
    page.get_by_role("link", name="Records").click()
    expect_list(page, ["after the preview"])
    page.goto(f"{broker.link}#/topics/_schemas?tab=partitions")
    page.get_by_role("button", name="Delete records…").click()
    expect(page.get_by_role("alert")).to_contain_text("cleanup.policy=compact")


def change_broker(broker: Broker, page: Page) -> None:
    page.goto(f"{broker.link}#/brokers")
    page.get_by_role("link", name="Settings of broker 2").click()
    page.get_by_label("Find a setting").fill("message.max.bytes")
    page.get_by_role("button", name="Change message.max.bytes").click()
    page.get_by_label("message.max.bytes", exact=True).fill("2000000")
    page.get_by_role("button", name="Save").click()
    expect(page.locator("tr", has_text="set here")).to_contain_text("2000000")
    assert not any(config["own"] for config in broker.ask("configs", {"broker": 1})[1])
    fixed = {config["key"] for config in broker.ask("configs", {"broker": 1})[1] if config["fixed"]}
    assert {"listeners", "ssl.keystore.location"} <= fixed, fixed


def typed_records(stage: Stage) -> None:
    """JSON is encoded for a subject, and refusals by the encoder and by the topic name the field."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "orders", "--partitions", "1")
    value = register(broker, "orders-value", ORDER)
    register(broker, ODD_SUBJECT, 'syntax = "proto3"; message A { bool first = 1; } message B { int32 shop = 1; }', schemaType="PROTOBUF")
    assert broker.ask("change/set", {"topic": "orders", "key": "ottla.value.schema.validation", "value": "payload"})[0] == 200
    page = stage.page(f"{broker.link}#/topics/orders?tab=send")
    key, typed, send = page.locator("[name=key]"), page.locator("[name=value]"), page.get_by_role("button", name="Send")
    expect(page.get_by_label("value as")).to_have_value("schema")
    expect(page.get_by_label("key as")).to_have_value("text")
    page.get_by_label("value as").select_option("hex")
    typed.fill((prefix(value) + order(1, 7, "")).hex())
    send.click()
    expect(page.get_by_role("alert")).to_contain_text(re.compile("INVALID_RECORD.*field state"))
    page.get_by_label("key as").select_option("schema")
    page.get_by_label("Subject", exact=True).fill(ODD_SUBJECT)
    page.get_by_label("Message").select_option("B")
    expect(key).to_have_value(re.compile("shop"))
    key.fill('{"shop": 4}')
    page.get_by_label("value as").select_option("schema")
    page.get_by_role("group", name="Schema of the value").get_by_role("button", name="Insert template").click()
    expect(typed).to_have_value(re.compile('"state": "NEW"'))
    typed.fill(json.dumps({"id": MARKUP, "state": "NEW", "note": ""}))
    send.click()
    expect(page.get_by_role("alert")).to_contain_text("field id")
    check_page(stage, page)
    typed.fill(json.dumps({"id": BIG, "state": "NEW", "note": "typed"}))
    with page.context.expect_page() as opened:
        page.get_by_role("link", name="orders-value, version 1").click()
    opened.value.close()
    page.route("**/api/change/produce", lambda route: route.abort(), times=1)
    send.click()
    expect(page.get_by_role("alert")).to_contain_text("Check whether the change was made")
    send.click()
    page.get_by_role("link", name="See it").click()
    expect_list(page, [f'{{"shop":4}}{{"id":{BIG},'])
    stored = broker.ask("records", {"topic": "orders", "at": {"0": ["0", "0", "1"]}, "limit": 1})[1]["records"][0]
    assert stored["value"]["hex"] == (prefix(value) + order(BIG, 0, "typed")).hex()


def schema_pages(stage: Stage) -> None:
    """Subjects come in pages, a large schema in steps, and a comparison shows only what changed."""
    broker = stage.broker()
    for index in range(101):
        register(broker, f"state-{index:03}", STATE)
    fields = [{"name": f"f{index}", "type": "State"} for index in range(1000)]
    for doc in ("old", MARKUP):
        fields[700]["doc"] = doc
        register(broker, ODD_SUBJECT, {**ORDER, "fields": fields}, references=[{"name": "State", "subject": "state-000", "version": 1}])
    page = stage.page(f"{broker.link}#/schemas")
    page.get_by_role("button", name="Next").click()
    expect(page.locator("tbody th")).to_have_text(["state-099", "state-100"])
    page.get_by_label("Find a subject").fill("<IMG")
    page.route("**/api/subject", lambda route: route.abort(), times=1)  # The page must retry.
    page.get_by_role("link", name=ODD_SUBJECT).click()
    schema = page.get_by_label("Schema", exact=True)
    expect(schema).to_contain_text(MARKUP)
    expect(schema).not_to_contain_text("f700")
    page.get_by_role("button", name="Show more").click()
    expect(schema).to_contain_text("f700")
    page.get_by_label("Compare with").select_option("1")
    expect(page.locator("del, ins")).to_have_text(['- "doc": "old"', f'+ "doc": "{MARKUP}"'])
    check_page(stage, page)
    page.get_by_role("link", name="state-000, version 1").click()
    page.get_by_role("link", name=f"{ODD_SUBJECT}, version 1").click()
    expect(page.get_by_label("Version", exact=True)).to_have_value("1")
    register(broker, "wide-value", {**ORDER, "fields": [{"name": f"f{index}", "type": "int"} for index in range(10)]})
    stage.run(broker, "topic", "create", "wide")
    page.goto(f"{broker.link}#/topics/wide?tab=send")
    expect(page.locator("[name=value]")).to_have_attribute("rows", "12")


def schema_permissions(stage: Stage) -> None:
    """Reading a topic gives no access to another topic's schema, not even through a search, and allows no change."""
    broker = stage.broker(*USERS)
    hidden = register(broker, "secret-value", ORDER, b"root:root")
    root, ann = (broker.signed_in(name, name) for name in ("root", "ann"))
    record = {"topic": "orders", "partition": 0, "value": f"0x{(prefix(hidden) + order(1, 1, 'note')).hex()}"}
    assert broker.ask("change/produce", record, Cookie=root)[0] == 200
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "root", "sasl.password": "root"}
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, **login})
    acl = AclBinding(ResourceType.TOPIC, "orders", ResourcePatternType.LITERAL, "User:ann", "*", AclOperation.READ, AclPermissionType.ALLOW)
    admin.create_acls([acl])[acl].result()
    read = {"topic": "orders", "at": {"0": ["0", "0", "1"]}, "limit": 1}
    decoded = until("the record", lambda: broker.ask("records", read, Cookie=ann)[1].get("records"))[0]["value"]["decoded"]
    assert (decoded["json"], decoded["schema"]) == (None, None) and "Not authorized" in decoded["error"], decoded
    for cookie, found in ((root, 1), (ann, 0)):
        assert len(broker.ask("records", {**read, "find": {"text": "SHIPPED"}}, Cookie=cookie)[1]["records"]) == found
        assert broker.ask("subjects", Cookie=cookie)[1]["count"] == found
    denied = {"configs": {"broker": 1}, **{query: {"subject": "secret-value"} for query in ("subject", "schema", "template")}}
    denied["check-schema"] = CHANGES["register-schema"]
    for name, args in (denied | {f"change/{name}": args for name, args in CHANGES.items()}).items():
        assert broker.ask(name, args, Cookie=ann)[0] == 403, name


def registry_off(stage: Stage) -> None:
    """A read-only server without a registry filters plain JSON, says how to get a registry, and offers no change."""
    broker = stage.server(Path(stage.folder.name) / "off.log", "listeners=PLAINTEXT://127.0.0.1:0", "ottla.console=read")
    stage.run(broker, "topic", "create", "orders")
    stage.run(broker, "produce", "orders", stdin='{"id":1}\n{"id":2}\ntext\n')
    page = stage.page(broker.ready["console"])
    page.get_by_role("link", name="Schemas").click()
    expect(page.get_by_text("ottla.schema.registry.listener=")).to_be_visible()
    page.goto(f"{broker.link}#/topics/orders?field=id&is=2")
    expect_list(page, ['{"id":2}'])
    with page.expect_request(lambda request: "wait_ms" in (request.post_data or "")) as live:
        stage.run(broker, "produce", "orders", stdin='{"id":2,"live":true}')
    assert json.loads(live.value.post_data or "")["wait_ms"] == 0, "a long poll holds up the user's searches"
    expect_list(page, ["live", '{"id":2}'])
    for path, column in (("topics/orders?tab=partitions", "Leader"), ("brokers/1", "Setting")):
        page.goto(f"{broker.link}#/{path}")
        expect(page.get_by_role("columnheader", name=column)).to_be_visible()
        expect(page.locator("main button")).to_have_count(0)
    cookie = "; ".join(f"{one['name']}={one['value']}" for one in page.context.cookies())
    for name, args in CHANGES.items():
        assert broker.ask(f"change/{name}", args, Cookie=cookie)[1]["error"]["code"] == "READ_ONLY", name


def unchecked_rules(stage: Stage) -> None:
    """A version's page names the rules that payload validation skips."""
    broker = stage.broker()
    register(broker, "price", {"type": "bytes", "logicalType": "decimal", "precision": 4})
    assert broker.ask("subject", {"subject": "price"})[1].get("unchecked") == ["the precision of decimals"]
    expect(stage.page(f"{broker.link}#/schemas/price").locator(".state.warn")).to_contain_text("does not check the precision of decimals")


def check_schema(page: Page, schema: object, verdict: str) -> None:
    page.get_by_label("Schema text").fill(json.dumps(schema))
    expect(page.get_by_label("Preview")).to_have_count(0)
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_label("Preview").locator(".state")).to_contain_text(verdict)
    expect(page.get_by_role("button", name="Register")).to_have_count(int(verdict.startswith(("Valid", "Compatible"))))


def confirm_deletion(page: Page, title: str) -> None:
    page.get_by_role("button", name=f"{title}…").click()
    page.get_by_role("button", name=title, exact=True).click()


def schema_changes(stage: Stage) -> None:
    """A schema is registered only after its compatibility result and its difference, and is deleted in two steps."""
    broker = stage.broker()
    register(broker, "state", STATE)

    def versions(subject: str = ODD_SUBJECT) -> tuple[list[int], list[int]]:
        found = broker.ask("subject", {"subject": subject, "version": 1})[1]
        return found.get("live_versions", []), found.get("versions", [])

    fields: list[object] = [{"name": "state", "type": "State"}]
    page = stage.page(f"{broker.link}#/schemas")
    page.get_by_role("button", name="New schema").click()
    page.get_by_role("textbox", name="Subject").fill(ODD_SUBJECT)
    check_schema(page, {**ORDER, "fields": fields}, "Invalid")
    page.get_by_label("References").fill("State=state@1")
    check_schema(page, {**ORDER, "fields": fields}, "Valid")
    assert versions() == ([], [])
    page.get_by_role("button", name="Register").click()
    page.get_by_role("button", name="New version").click()
    check_schema(page, {**ORDER, "fields": fields}, "already version 1")
    check_schema(page, {**ORDER, "fields": [*fields, {"name": "total", "type": "int"}]}, "not compatible (BACKWARD)")
    expect(page.get_by_label("Preview").get_by_role("listitem").first).to_contain_text("total")
    check_schema(page, {**ORDER, "doc": "new", "fields": fields}, "Compatible (BACKWARD)")
    expect(page.locator("del, ins")).to_have_text([f'- "doc": "{MARKUP}",', '+ "doc": "new",'])
    check_page(stage, page)
    page.get_by_role("button", name="Register").click()
    expect(page.get_by_label("Version", exact=True)).to_have_value("2")
    page.get_by_role("button", name="Delete version…").click()
    expect(page.locator("del, ins")).to_have_text(['- "doc": "new",', f'+ "doc": "{MARKUP}",'])
    check_page(stage, page)
    assert versions() == ([1, 2], [1, 2])
    confirm_deletion(page, "Delete version")
    expect(page.get_by_text("deleted version", exact=True)).to_be_visible()
    assert versions() == ([1], [1, 2])
    confirm_deletion(page, "Delete version permanently")
    expect(page.get_by_label("Version", exact=True)).to_have_value("1")
    assert versions() == ([1], [1])
    page.get_by_role("link", name="state, version 1").click()
    confirm_deletion(page, "Delete subject")
    expect(page.get_by_role("alert")).to_contain_text("is referenced by")
    page.go_back()
    confirm_deletion(page, "Delete subject")
    expect(page.get_by_text("The subject is soft-deleted.")).to_be_visible()
    page.get_by_role("link", name="Schemas").click()
    page.locator("tbody th", has_text="soft-deleted").get_by_role("link").click()
    confirm_deletion(page, "Delete subject permanently")
    expect(page.locator("tbody th")).to_have_text(["state"])
    for wrong in ({"subject": "state"}, {"subject": "state", "version": -1}, {"subject": "", "version": 1}):
        assert broker.ask("change/delete-schema", wrong)[0] == 400, wrong
    assert (versions(), versions("state")) == (([], []), ([1], [1]))

    # The layout of a pasted file is no difference.
    proto = 'syntax = "proto3";\nimport "s.proto";\nmessage A {\n    S first = 1;\n%s}\n'
    register(broker, "s", 'syntax = "proto3"; message S {}', schemaType="PROTOBUF")
    register(broker, "a", proto % "", schemaType="PROTOBUF", references=[{"name": "s.proto", "subject": "s", "version": 1}])
    page.goto(f"{broker.link}#/schemas/a")
    page.get_by_role("button", name="New version").click()
    page.get_by_label("Schema text").fill(proto % "    int32 second = 2;\n")
    page.get_by_role("button", name="Check").click()
    expect(page.locator("del, ins")).to_have_text(["+ int32 second = 2;"])

    # The registry finds a subject in another context too, whose versions the page would then delete.
    register(broker, ":.staging:staged", STATE)
    checked = broker.ask("check-schema", {"subject": "staged", "format": "AVRO", "schema": json.dumps(STATE)})[1]
    assert (checked["latest"], checked["existing"], broker.ask("subject", {"subject": "staged"})[0]) == (None, None, 404), checked


SCHEMA_FLOWS: list[Callable[[Stage], None]] = [
    decoded_records, typed_records, schema_pages, schema_changes, schema_permissions, registry_off, unchecked_rules,
]
