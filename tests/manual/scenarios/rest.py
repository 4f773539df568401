"""Producing and fetching over HTTP, with curl."""
import json

import fixtures as f
from machines import eventually
from scenario import Page, scenario


@scenario("rest")
def first_records(page: Page) -> None:
    node = page.node
    node.serve(page.span("ottla dev"))
    block = page.block("Produce and fetch over HTTP")
    assert json.loads(block.run_next())["offsets"][0]["offset"] == 0
    *head, body = block.finish().splitlines()
    assert "ottla-next-offset: 1" in head
    assert [(one["key"], one["value"]) for one in json.loads(body)] == [("ann", {"item": "tea"})]

    # The page's title begins like the heading of this block.
    assert json.loads(page.paste("Produce", 1))["offset"] == 1
    assert node.run(r"ottla consume orders --exit-at-end -f '%k %v\n'").splitlines() == ['"ann" {"item":"tea"}', "bob 7"]


@scenario("rest")
def server(page: Page) -> None:
    node = page.node
    node.run("ottla cert dev --host node1")
    f.single(
        page, page.properties("Enable it on a server"), "ssl.keystore.type=PEM", "ssl.keystore.location=certs/broker.pem", f.AUTHORIZER,
        "listeners=PLAINTEXT://127.0.0.1:9092,SASL_SSL://:9094", "sasl.enabled.mechanisms=SCRAM-SHA-512",
    )
    node.run("ottla topic create orders other; echo ann-secret | ottla user set ann; ottla acl grant ann write orders")

    def post(topic: str, options: str) -> str:
        record = """-H 'Content-Type: application/vnd.kafka.json.v2+json' -d '{"records": [{"value": 1}]}'"""
        return node.run(f"curl -sS --no-fail -o /dev/null -w '%{{http_code}}' --cacert certs/ca.pem https://node1:8082/topics/{topic} {record} {options}")

    eventually(lambda: post("orders", "-u ann:ann-secret"), "200")
    assert post("orders", "") == "401"
    assert post("other", "-u ann:ann-secret") == "403"
    assert post("orders", "-u ann:ann-secret -H 'Origin: https://example.com'") == "403"
    assert f.orders(node) == [1]
