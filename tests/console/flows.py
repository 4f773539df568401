"""What people do with the console, and what others must not be able to do."""
from __future__ import annotations

import json
import re
import subprocess
import threading
import time
from contextlib import suppress
from http.client import IncompleteRead
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Callable
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition, murmur2
from playwright.sync_api import Page, expect

from client_flows import CLIENT_FLOWS
from health_flows import HEALTH_FLOWS
from labels import LabelledProducer, label
from lag_flows import LAG_FLOWS
from many import commit_for
from mirror_flows import MIRROR_FLOWS
from record_flows import RECORD_FLOWS
from schema_flows import SCHEMA_FLOWS
from sign_in_flows import SIGN_IN_FLOWS
from sso_flows import SSO_FLOWS
from standstill import Program, hanging, held_back, poisoned, read_at_follower, without_topic
from stage import READ_CLIPBOARD, Broker, Stage, until
from table_flows import TABLE_FLOWS
from topic_flows import TOPIC_FLOWS

MARKUP = '<img src=x onerror="window.hit=1"><b>bold</b>'
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_root="root" user_ann="ann";'
USERS = (
    "listeners=SASL_PLAINTEXT://localhost:0", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256", "inter.broker.listener.name=SASL_PLAINTEXT",
    f"listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN}", f"listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config={SCRAM}",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root",
    "connection.failed.authentication.delay.ms=10",
)


def producer(broker: Broker, **settings: object) -> Producer:
    return Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0, **{key.replace("_", "."): value for key, value in settings.items()}})


def rows(page: Page, text: str | re.Pattern[str]) -> object:
    return page.locator("tbody tr").filter(has_text=text)


def first_ten_seconds(stage: Stage) -> None:
    """Link, ready, the address, a first record; what any client sends appears by itself."""
    broker = stage.broker()
    page = stage.page(broker.link)
    expect(page.get_by_role("heading", name="Ready")).to_be_visible()
    expect(page.locator(".address code")).to_have_text(broker.bootstrap)
    page.locator(".address").get_by_role("button", name="Copy").click()
    until("the address in the clipboard", lambda: page.evaluate(READ_CLIPBOARD) == broker.bootstrap)
    stage.picture(page, "first")
    stage.accessible(page)
    page.get_by_label("Value").fill("it works")
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_role("link", name="hello")).to_be_visible()
    client = producer(broker)
    client.produce("by-a-client", b"also here")
    client.flush()
    expect(page.get_by_role("link", name="by-a-client")).to_be_visible()
    page.get_by_role("link", name="hello").click()
    expect(rows(page, "it works")).to_be_visible()


def records(stage: Stage) -> None:
    """Seek, search by key, value and header, follow, save, send and send again."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "orders", "--partitions", "3")
    orders, began = LabelledProducer(broker.bootstrap, compression_type="zstd"), int(time.time()) * 1000 - 60_000
    for index in range(3000):
        state = "failed" if index == 1234 else "paid"
        fields = {"id": 2**53 + 1 + 2 * index, "state": state, "items": [{"sku": f"A-{index % 17}", "count": 1 + index % 3}]}
        orders.send("orders", murmur2(f"order-{index}".encode(), 3), fields, key=f"order-{index}", headers={"trace": f"t-{index}"}, timestamp=began + index)
    orders.flush()
    page = stage.page(f"{broker.link}#/topics/orders")
    expect(page.get_by_text(re.compile(r"^\d+ shown"))).to_be_visible()
    expect(rows(page, "order-2999").first).to_be_visible()
    orders.send("orders", 0, {"id": 1, "state": "live"}, key="follows")
    orders.flush()
    expect(rows(page, "follows").first).to_be_visible()
    search = page.get_by_label("Find in records")
    page.keyboard.press("/")
    expect(search).to_be_focused()
    search.fill("FAILED")
    expect(page.get_by_text("Nothing has “FAILED” there")).to_be_visible()
    search.fill("failed")
    expect(page.get_by_text("1 found in 3,001 of 3,001 records")).to_be_visible()
    rows(page, "order-1234").locator("button").click()
    expect(page.get_by_label("value", exact=True)).to_contain_text(f'"id": {2**53 + 1 + 2 * 1234}')
    expect(page.locator(".headers")).to_contain_text("t-1234")
    stage.picture(page, "records")
    stage.accessible(page)
    with page.expect_download() as download:
        page.get_by_role("button", name="Save", exact=True).click()
    saved = json.loads(download.value.path().read_text())
    assert (saved["key"], json.loads(saved["value"])["id"]) == ("order-1234", 2**53 + 1 + 2 * 1234), saved
    stage.has_copies = True
    page.get_by_role("button", name="Send again").click()
    page.locator(".sure .danger").click()
    expect(page.get_by_text("Stored once more")).to_be_visible()
    search.fill("t-77")
    page.get_by_label("Where to look").select_option("headers")
    expect(rows(page, "order-77").first).to_be_visible()
    page.get_by_label("Where to look").select_option("key-is")
    search.fill("order-5")
    expect(page.get_by_text("is where this key belongs")).to_be_visible()
    expect(page.locator("tbody tr")).to_have_count(1)
    # Not every client puts a key where Java does.
    client = producer(broker)
    for index in range(4):
        client.produce("orders", b"found", f"other-{index}", partition=index % 3)
    client.flush()
    for index in range(4):
        search.fill(f"other-{index}")
        expect(rows(page, f"other-{index}")).to_have_count(1)
    search.fill("order-5")
    expect(page.get_by_text("is where this key belongs")).to_be_visible()
    # The whole state is in the address.
    page.reload()
    expect(search).to_have_value("order-5")
    expect(page.locator("tbody tr")).to_have_count(1)
    page.goto(f"{broker.link}#/topics/orders?from=offset&at=7&partition=1")
    expect(page.locator("tbody tr").first.locator(".partition, .place")).to_have_text(["1", "7"])


def odd_records(stage: Stage) -> None:
    """20 MB, bytes that are no text, nothing at all, and markup: shown as they are."""
    broker = stage.broker("message.max.bytes=30000000", "socket.request.max.bytes=100000000")
    client = producer(broker, message_max_bytes=30_000_000)
    for name, key, value, headers in (
        ("odd", MARKUP, MARKUP, {MARKUP: MARKUP.encode()}), ("odd", b"\x00\xff", None, None),
        ("odd", None, b"\x00\x00\x00\x00\x11\x02", None), ("large", b"big", b'{"text":"' + b"x" * 20_000_000 + b'"}', None),
    ):
        client.produce(name, value, key, headers=headers)
    client.flush()
    commit_for(broker.bootstrap, [MARKUP], "odd")
    page = stage.page(f"{broker.link}#/topics/odd")
    expect(rows(page, "<b>bold</b>").first).to_be_visible()
    expect(rows(page, "0x00ff")).to_contain_text("null")
    expect(rows(page, "schema 17")).to_be_visible()
    rows(page, "<b>bold</b>").first.locator("button").click()
    expect(page.locator(".headers")).to_contain_text("onerror")
    page.goto(f"{broker.link}#/groups")
    page.get_by_role("link", name="<b>bold</b>").click()
    expect(page.get_by_role("heading", name="<b>bold</b>")).to_be_visible()
    page.goto(f"{broker.link}#/topics/{'%3Cb%3Ebold'}")
    expect(page.get_by_role("alert")).to_contain_text("<b>bold")
    assert page.evaluate("window.hit") is None and page.locator("main b", has_text="bold").count() == 0
    page.goto(f"{broker.link}#/topics/large")
    rows(page, "big").locator("button").click()
    began = time.monotonic()
    page.get_by_role("button", name="Show more").click()
    expect(page.get_by_text("the beginning of 20.0 MB")).to_be_visible()
    with page.expect_download() as download:
        page.get_by_role("button", name="Save value").click()
    assert download.value.path().stat().st_size == 20_000_011
    assert time.monotonic() - began < 20


def stuck_consumer(stage: Stage) -> None:
    """Why does it stand still? Then its offsets are reset, with before and after."""
    broker = stage.broker()
    client = producer(broker)
    past = int(time.time() * 1000) - 50 * 60_000
    for index in range(500):
        client.produce("payments", f"payment {label('payments', 0, index)}", f"{index}", timestamp=past + index * 6000)
    client.flush()
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "billing", "client.id": "billing-1", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest"})
    consumer.subscribe(["payments"])
    until("a record", lambda: consumer.poll(0.5))
    consumer.commit(offsets=[TopicPartition("payments", 0, 42)], asynchronous=False)
    page = stage.page(broker.link)
    expect(rows(page, "billing").locator(".state.warn")).to_contain_text("Stable, lagging")
    expect(rows(page, "billing")).to_contain_text(re.compile(r"458 · oldest \d+ min"))
    stage.accessible(page)
    if stage.shows:
        page.screenshot(path=stage.shown("overview-lagging"))
    page.locator(".lagging").get_by_role("link", name="billing").click()
    why = page.locator(".why")
    # In one look: a moment later the page knows, and offers it.
    watching = until("the watching", lambda: next((text for text in why.all_inner_texts() if "up to ten seconds" in text or "stopped fetching" in text), None), 40)
    assert ("Skip" in watching) == ("stopped fetching" in watching), watching
    expect(why).to_contain_text("“billing-1” on 127.0.0.1 received the record at offset 42 and stopped fetching", timeout=40_000)
    expect(rows(page, "payments").first).to_contain_text(re.compile(r"\d+ s ago"))
    expect(page.locator("figure svg")).to_be_visible()
    stage.picture(page, "group")
    stage.accessible(page)
    page.get_by_label("Reset to").select_option("offset")
    for offset, effect in (("40", "2 records would be read again"), ("42", "No record would be skipped"), ("100", "58 records would be skipped")):
        page.get_by_role("textbox", name="Offset").fill(offset)
        expect(page.locator(".plan")).to_have_count(0)
        page.get_by_role("button", name="Preview").click()
        expect(page.locator(".plan")).to_contain_text(effect)
    expect(page.get_by_text("stop the application first")).to_be_visible()
    consumer.close()
    expect(why).to_contain_text("no active consumers")
    page.get_by_role("button", name="Reset offsets of 1 partition").click()
    expect(rows(page, "payments").first).to_contain_text("100")
    committed = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "billing"})
    assert committed.committed([TopicPartition("payments", 0)], timeout=10)[0].offset == 100
    committed.close()


def skip_one(stage: Stage, page: Page, program: Program) -> None:
    """The form says what its preview does, so that asking again skips no more than before."""
    plan, skipped = page.get_by_role("region", name="Preview"), "1 record would be skipped and never processed"
    page.get_by_role("button", name="Skip this record").click()
    expect(plan).to_be_focused()
    expect(plan).to_be_in_viewport(ratio=1)
    expect(plan).to_contain_text(skipped)
    for label, value in (("Reset to", "offset"), ("Topic", "payments"), ("Partition", "0")):
        expect(page.get_by_role("combobox", name=label)).to_have_value(value)
    expect(page.get_by_role("textbox", name="Offset")).to_have_value("31")
    with page.expect_response("**/api/reset") as again:
        page.get_by_role("button", name="Preview").click()
    assert [row["after"] for row in again.value.json()["rows"]] == ["31"]
    expect(plan).to_contain_text(re.compile("stop the application first.*then start the application again"))
    expect(plan.get_by_role("button")).to_be_disabled()
    stage.accessible(page)
    if stage.shows:
        page.screenshot(path=stage.shown("standstill-skip"))
    program.stop()
    plan.get_by_role("button", name="Reset offsets of 1 partition").click()
    expect(page.get_by_text("The offsets are reset")).to_be_visible()
    expect(rows(page, "payments").first.get_by_role("cell").nth(1)).to_have_text("31")


def abort_transfer(stage: Stage, page: Page) -> None:
    """One is told what an abort costs before it, and that it happened after it."""
    why = page.locator(".why")
    why.get_by_role("button", name="Abort “transfer”").click()
    expect(why).to_contain_text(re.compile("Only the records of this transaction are lost.*producer is fenced"))
    if stage.shows:
        page.screenshot(path=stage.shown("standstill-abort"))
    why.locator(".danger").click()
    expect(page.get_by_text("The transaction “transfer” is aborted")).to_be_visible()
    assert "add consumers" not in why.inner_text()
    expect(why).to_contain_text("No lag")
    expect(page.locator(".bar .state.good")).to_contain_text("Stable")


def standstill(stage: Stage) -> None:
    """Each cause is named, with its cure at hand."""
    never = ".*Only if that does not help.*never processed.*Skip this record"
    for make, says, cure in (
        (poisoned, "reads the record at offset 30 again and again", f"First fix the application{never}"),
        (hanging, "received the record at offset 30 and stopped fetching", f"No progress for .*First restart{never}"),
        (held_back, "The open transaction “transfer” blocks later records", "has been open for .*Abort “transfer”"),
        (without_topic, "The topic “payments” was deleted", "Create the topic again"),
    ):
        broker = stage.broker()
        program = make(broker.bootstrap)
        try:
            page = stage.page(broker.link)
            rows(page, "billing").get_by_role("link", name="billing").click()
            why = page.locator(".why")
            expect(why).to_contain_text(says, timeout=60_000)
            expect(why).to_contain_text(re.compile(cure))
            expect(page.locator(".bar .state.bad")).to_contain_text("stalled")
            stage.accessible(page)
            if stage.shows:
                page.screenshot(path=stage.shown(f"standstill-{make.__name__}"))
            if make is poisoned:
                expect(why).to_contain_text("twelve")
                skip_one(stage, page, program)
            elif make is held_back:
                abort_transfer(stage, page)
        finally:
            program.stop()


def transactions(stage: Stage) -> None:
    """An open transaction, whom it holds back, and its end."""
    broker = stage.broker()
    client = producer(broker, transactional_id="transfer")
    client.init_transactions(20)
    client.begin_transaction()
    client.produce("accounts", b"half done", b"a")
    client.flush()
    commit_for(broker.bootstrap, ["auditor"], "accounts")
    page = stage.page(f"{broker.link}#/transactions")
    expect(rows(page, "transfer")).to_contain_text("“accounts”, partition 0: 1 record, from group “auditor”")
    stage.accessible(page)
    page.goto(f"{broker.link}#/groups/auditor")
    expect(page.locator("main")).to_contain_text(re.compile("blocks later records|no active consumers"))
    page.goto(f"{broker.link}#/topics/accounts")
    expect(rows(page, "half done")).to_contain_text("open")
    page.goto(f"{broker.link}#/transactions")
    page.get_by_role("button", name="Abort").click()
    page.locator(".sure .danger").click()
    expect(page.get_by_text("No transaction is open")).to_be_visible()
    expect(page.get_by_text("The transaction “transfer” is aborted")).to_be_visible()
    page.goto(f"{broker.link}#/topics/accounts")
    expect(rows(page, "half done")).to_contain_text("aborted")


def users(stage: Stage) -> None:
    """The broker's own users and rights, and a session that ends."""
    broker = stage.broker(*USERS)
    page = stage.page(broker.link)
    page.get_by_label("Name").fill("root")
    page.get_by_label("Password").fill("wrong")
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_role("alert")).to_contain_text("wrong name or password")
    stage.accessible(page)
    page.get_by_label("Password").fill("root")
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_role("link", name="hello")).to_be_visible()
    page.goto(f"{broker.link}#/access")
    page.get_by_label("May").fill("ann")
    page.get_by_label("Name").fill("hello")
    page.get_by_role("button", name="Ask").click()
    expect(page.get_by_text("so access is denied")).to_be_visible()
    stage.accessible(page)
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    page.get_by_label("Name").fill("ann")
    page.get_by_label("Password").fill("ann")
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_text("ann", exact=True)).to_be_visible()
    page.goto(f"{broker.link}#/topics/hello")
    expect(page.get_by_role("alert")).to_contain_text("no topic hello that you may see")
    page.goto(f"{broker.link}#/access")
    expect(page.get_by_text("CLUSTER_AUTHORIZATION_FAILED").first).to_be_visible()
    status, said = broker.ask("overview")
    assert (status, said["error"]["code"]) == (401, "SIGN_IN"), said
    # Whoever has a new password has to know it.
    root, word = Path(stage.folder.name) / "root.properties", Path(stage.folder.name) / "word"
    login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="root" password="root";'
    root.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n")
    set_word = ("user", "set", "eve", "--mechanism", "scram-sha-256", "--password-file", str(word), "--command-config", str(root))
    word.write_text("first word")
    stage.run(broker, *set_word)
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    page.get_by_label("Name").fill("eve")
    page.get_by_label("Password").fill("first word")
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_text("eve", exact=True)).to_be_visible()
    word.write_text("second word")
    stage.run(broker, *set_word)
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()


def access(stage: Stage) -> None:
    """Users, ACLs and quotas: made, changed and taken away as the user who is signed in."""
    broker = stage.broker(*USERS)
    page = stage.page(broker.link)

    def sign_in(name: str, word: str) -> None:
        page.get_by_label("Name").fill(name)
        page.get_by_label("Password").fill(word)
        page.get_by_role("button", name="Sign in").click()

    def leave() -> None:
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_role("heading", name="Sign in")).to_be_visible()

    sign_in("root", "root")
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_role("link", name="hello")).to_be_visible()
    page.goto(f"{broker.link}#/access")
    page.get_by_role("button", name="New user").click()
    form = page.locator("form", has=page.get_by_label("Password"))
    form.get_by_label("Name").fill("eve")
    form.get_by_label("Password").fill("first word")
    form.get_by_role("button", name="Save").click()
    expect(rows(page, "eve")).to_contain_text("SCRAM-SHA-512")
    page.get_by_role("button", name="New rule").click()
    form = page.locator("form", has=page.get_by_label("User"))
    form.get_by_label("User").fill("eve")
    form.get_by_label("Name").fill("hel")
    form.get_by_label("and all that begin so").check()
    stage.accessible(page)
    form.get_by_role("button", name="Add").click()
    expect(rows(page, "hel…")).to_contain_text("User:eve")
    page.get_by_role("button", name="New limit").click()
    form = page.locator("form", has=page.get_by_label("Value"))
    form.get_by_label("Name").fill("eve")
    form.get_by_label("Value").fill("1000000")
    form.get_by_role("button", name="Save").click()
    expect(rows(page, "user eve")).to_contain_text("1,000,000")
    stage.picture(page, "access")
    stage.accessible(page)
    leave()
    # What was granted holds, and nothing else does.
    sign_in("eve", "first word")
    page.get_by_role("link", name="Topics").click()
    expect(page.get_by_role("link", name="hello")).to_be_visible()
    page.goto(f"{broker.link}#/access")
    page.get_by_role("button", name="New user").click()
    form = page.locator("form", has=page.get_by_label("Password"))
    form.get_by_label("Name").fill("mallory")
    form.get_by_label("Password").fill("word")
    form.get_by_role("button", name="Save").click()
    expect(page.get_by_text("CLUSTER_AUTHORIZATION_FAILED")).to_have_count(4)
    leave()
    sign_in("root", "root")
    expect(page.get_by_role("heading", name="Access")).to_be_visible()
    for text, button in (("hel…", "Delete"), ("user eve", "Remove"), ("SCRAM-SHA-512", "Delete")):
        row = rows(page, text)
        row.get_by_role("button", name=button).click()
        row.locator(".danger").click()
        expect(row).to_have_count(0)
    leave()
    sign_in("eve", "first word")
    expect(page.get_by_role("alert")).to_contain_text("wrong name or password")
    # A password goes nowhere in the clear, whoever asks.
    cookie = broker.signed_in("root", "root")
    account = {"name": "mallory", "password": "word"}
    status, said = broker.ask("change/set-user", account, Cookie=cookie, X_Forwarded_For="10.0.0.1")
    assert (status, said["error"]["code"]) == (403, "REFUSED") and "plain HTTP" in said["error"]["message"], said
    status, said = broker.ask("change/set-user", account, Cookie=cookie)
    assert status == 200, said
    # A name keeps the spaces that it has: its rule can be taken away, too.
    rule = {"principal": "User:ann", "operation": "READ", "resource": "TOPIC", "name": " odd "}
    for change in ("grant", "revoke"):
        status, said = broker.ask(f"change/{change}", rule, Cookie=cookie)
        assert status == 200, (change, said)


def read_only(stage: Stage) -> None:
    """With ottla.console=read nothing changes, whoever asks; with off there is nothing."""
    without = stage.broker("ottla.console=off")
    assert "console" not in without.ready
    try:
        urlopen(f"{without.http}/console/")
        raise AssertionError("there is a console")
    except HTTPError as refused:
        assert refused.code == 404
    broker = stage.broker("ottla.console=read")
    page = stage.page(broker.link)
    expect(page.get_by_text("read only")).to_be_visible()
    assert page.get_by_role("button", name="Send").count() == 0
    status, said = broker.ask("change/produce", {"topic": "t", "value": "x"})
    assert (status, said["error"]["code"]) == (403, "READ_ONLY"), said


def unauthorized_requests(stage: Stage) -> None:
    """Other names, other pages, other methods: nobody gets in by a browser's kindness."""
    broker = stage.broker()
    for headers, status, code in (
        ({"Host": "evil.example"}, 421, "FOREIGN_HOST"), ({"Origin": "http://evil.example"}, 403, "FOREIGN_ORIGIN"),
        ({"Origin": "null"}, 403, "FOREIGN_ORIGIN"), ({"Sec_Fetch_Site": "cross-site"}, 403, "FOREIGN_ORIGIN"),
        ({"Content_Type": "text/plain"}, 400, "INVALID"), ({"X_Forwarded_For": "10.0.0.1"}, 401, "SIGN_IN"),
    ):
        got, said = broker.ask("overview", **headers)
        assert (got, said["error"]["code"]) == (status, code), (headers, got, said)
    with urlopen(broker.link) as answer:
        assert "default-src 'none'" in answer.headers["Content-Security-Policy"]
        assert "Access-Control-Allow-Origin" not in answer.headers


def prefix(stage: Stage) -> None:
    """Behind a proxy with a path of its own, which it takes away or leaves."""
    broker = stage.broker()

    class Proxy(BaseHTTPRequestHandler):
        def forward(self) -> None:
            path = self.path.removeprefix("/tools/kafka") if self.headers["Host"].startswith("localhost") else self.path
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {key: value for key, value in self.headers.items() if key not in ("Connection", "Accept-Encoding")}
            # The event stream is refused when too many are open, and cut when the broker stops.
            with suppress(OSError, IncompleteRead), urlopen(Request(broker.http + path, body or None, headers, method=self.command)) as answer:
                self.send_response(answer.status)
                content = answer.read()
                for key, value in answer.headers.items():
                    if key.lower() not in ("transfer-encoding", "connection", "content-length"):
                        self.send_header(key, value)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

        do_GET = do_POST = forward

        def log_message(self, *_: object) -> None:
            pass

    proxy = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    for host in ("127.0.0.1", "localhost"):
        page = stage.page(f"http://{host}:{proxy.server_port}/tools/kafka/console/")
        expect(page.get_by_role("heading", name="Ready")).to_be_visible()
    proxy.shutdown()


def over_tls(stage: Stage) -> None:
    """The HTTP port with a listener's certificate."""
    folder = Path(stage.folder.name) / "certs"
    subprocess.run([stage.ottla, "cert", "dev", "--dir", folder], check=True, capture_output=True)
    made = dict(line.split("=", 1) for line in (folder / "broker.properties").read_text().splitlines() if line.startswith("ssl.keystore."))
    broker = stage.broker("ottla.http.listener=https://127.0.0.1:0", *(f"listener.name.http.{key}={value}" for key, value in made.items()))
    assert broker.link.startswith("https://")
    page = stage.page(broker.link, ignore_https_errors=True)
    expect(page.get_by_role("heading", name="Ready")).to_be_visible()


def commits(broker: Broker, group: str, place: TopicPartition) -> bool:
    """Commits, unless the coordinator of a young cluster is just changing: then a new client looks for it again."""
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group})
    try:
        return bool(consumer.commit(offsets=[place], asynchronous=False))
    except KafkaException as refused:
        assert refused.args[0].name() in ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS"), refused
        return False
    finally:
        consumer.close()


def cluster(stage: Stage) -> None:
    """Leaders and coordinators on other brokers answer the user of this one."""
    broker = stage.broker(brokers=3)
    stage.run(broker, "topic", "create", "spread", "--partitions", "6")
    client = producer(broker)
    for partition in range(6):
        client.produce("spread", f"in {partition} {label('spread', partition, 0)}", partition=partition)
    client.flush()
    for name in ("one", "two", "three", "four"):
        until("a coordinator", lambda: commits(broker, name, TopicPartition("spread", 5, 0)), 60)
    page = stage.page(f"{broker.link}#/topics/spread")
    expect(page.locator("tbody tr")).to_have_count(6)
    # Each broker looks through what it leads.
    search = page.get_by_label("Find in records")
    for text, found in (("in 4", 1), ("in ", 6), ("in 3", 1), ("in 5", 1)):
        search.fill(text)
        expect(page.get_by_text(f"{found} found in 6 of 6 records")).to_be_visible()
        expect(rows(page, text)).to_have_count(found)
    page.goto(f"{broker.link}#/groups")
    expect(page.locator("tbody tr")).to_have_count(4)
    for name in ("one", "two", "three", "four"):
        page.goto(f"{broker.link}#/groups/{name}")
        expect(page.locator(".why")).to_contain_text("no active consumers")
        expect(rows(page, "spread")).to_contain_text(["not counted"] * 5 + ["ago"])
    page.goto(f"{broker.link}#/brokers")
    expect(page.locator("tbody tr")).to_have_count(3)
    stage.accessible(page)


def follower(stage: Stage) -> None:
    """A consumer that fails on what a follower gives it is not taken for one that hangs."""
    broker = stage.broker("broker.rack=here", brokers=3)
    program = hanging(broker.bootstrap)
    try:
        why = stage.page(f"{broker.link}#/groups/billing").locator(".why")

        def is_told() -> bool:
            read_at_follower(broker.bootstrap, 30)
            return "reads the record at offset 30 again and again" in why.inner_text()
        until("a consumer that fails", is_told, 60)
    finally:
        program.stop()


def many_groups(stage: Stage) -> None:
    """15,000 groups: the list comes within a second, and a name is found."""
    broker = stage.broker("offsets.topic.num.partitions=4")
    stage.run(broker, "produce", "shared", stdin="y\n")
    commit_for(broker.bootstrap, [f"group-{index:05}" for index in range(15_000)], "shared")
    page = stage.page(f"{broker.link}#/groups")
    expect(page.get_by_text("1 to 100 of 15,000")).to_be_visible(timeout=30_000)
    page.get_by_label("Find a group").fill("12345")
    expect(page.locator("tbody tr")).to_have_count(1)
    # The fastest of five: other processes may delay any single request.
    seconds = []
    for _ in range(5):
        began = time.monotonic()
        status, found = broker.ask("groups", {"find": "123", "sort": "-lag"})
        seconds.append(time.monotonic() - began)
        assert (status, found["count"]) == (200, 135), found["count"]
    assert min(seconds) < 1, seconds


def seven_tabs(stage: Stage) -> None:
    """Browsers open six connections to a host: the seventh tab answers all the same."""
    broker = stage.broker()
    stage.run(broker, "produce", "shared", stdin=label("shared", 0, 0))
    context = stage.context()
    pages = [context.new_page() for _ in range(7)]
    for page in pages:
        page.goto(f"{broker.link}#/topics/shared")
    for page in pages:
        expect(page.locator("tbody tr")).to_have_count(1)
    stage.run(broker, "produce", "shared", stdin=label("shared", 0, 1))
    for page in pages:
        expect(page.locator("tbody tr")).to_have_count(2)


def every_page(stage: Stage) -> None:
    """What is on the pages that no other flow looks at, and the pictures of the docs."""
    broker = stage.broker()
    for name, partitions in (("orders", 6), ("payments", 3), ("clicks", 12), ("inventory", 3)):
        stage.run(broker, "topic", "create", name, "--partitions", str(partitions))
    client = producer(broker)
    for index in range(2000):
        client.produce(("orders", "clicks", "clicks", "payments", "inventory")[index % 5], json.dumps({"id": index, "state": "new"}), f"k-{index}")
    client.flush()
    for group, topic in (("billing", "payments"), ("warehouse", "orders"), ("reports", "clicks")):
        commit_for(broker.bootstrap, [group], topic)
    page = stage.page(broker.link)
    expect(page.get_by_role("link", name="warehouse")).to_be_visible()
    client.produce("clicks", b"one more")
    client.flush()
    until("a rate", lambda: page.locator(".figures dd").first.inner_text() not in ("–", "0"))
    stage.picture(page, "overview")
    stage.accessible(page)
    for name in ("topics", "groups", "brokers", "access", "topics/orders?tab=partitions", "topics/orders?tab=settings", "topics/orders?tab=send"):
        page.goto(f"{broker.link}#/{name}")
        expect(page.locator("main table, main form").first).to_be_visible()
        if name == "topics":
            stage.picture(page, "topics")
        elif stage.shows:
            page.screenshot(path=stage.shown(name.replace("/", "-").replace("?", "-")))
        stage.accessible(page)
    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_contain_text("next and previous row")
    stage.accessible(page)
    page.keyboard.press("Escape")
    for key in "gtjj":
        page.keyboard.press(key)
        expect(page).to_have_url(re.compile("#/topics")) if key == "t" else None
        expect(page.get_by_role("link", name="clicks")).to_be_visible() if key == "t" else None
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="inventory")).to_be_visible()
    page.goto(f"{broker.link}#/topics/orders?tab=settings")
    page.get_by_label("Find a setting").fill("retention.ms")
    page.get_by_role("button", name="Change retention.ms").click()
    page.get_by_label("retention.ms", exact=True).fill("60000")
    page.get_by_role("button", name="Save").click()
    expect(rows(page, "retention.ms").first).to_contain_text("set here")
    page.get_by_label("Type its name").fill("orders")
    page.get_by_role("button", name="Delete orders").click()
    expect(page).to_have_url(re.compile("#/topics$"))
    expect(page.get_by_role("link", name="orders")).to_have_count(0)


FLOWS: list[Callable[[Stage], None]] = [
    first_ten_seconds, records, odd_records, stuck_consumer, standstill, transactions, users, access, read_only, unauthorized_requests, prefix, over_tls, cluster, follower, many_groups, seven_tabs, every_page,
    *CLIENT_FLOWS, *HEALTH_FLOWS, *LAG_FLOWS, *MIRROR_FLOWS, *RECORD_FLOWS, *SCHEMA_FLOWS, *SIGN_IN_FLOWS, *SSO_FLOWS, *TABLE_FLOWS, *TOPIC_FLOWS,
]
