"""Topics, records and groups."""
import json
import signal

import fixtures as f
from machines import eventually
from scenario import Page, scenario

#: 2026-12-21T09:00:00Z, the time in the manual's examples.
EXAMPLE_TIME_MS = 1_797_843_600_000


@scenario("command-line")
def profiles(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    node.configure("client.id=admin", file="admin.properties")
    block = page.block("Switch between clusters")
    assert "orders" in block.through("topic list")
    assert "node1:9092" in block.through("profile list")
    assert "(profile prod, cluster " in node.run("ottla topic delete orders 2>&1 </dev/null", 2)
    block.finish()
    assert node.column("profile list", "name") == []


@scenario("troubleshooting")
def bundle(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    page.paste("What to collect")
    assert 'topic="orders"' in node.run("tar -xzOf bundle.tar.gz ottla-bundle/metrics/broker-1.txt")


@scenario("topics")
def inventory(page: Page) -> None:
    node = f.single(page, "log.retention.hours=48")
    node.run("ottla topic create jobs; ottla topic create orders --partitions 3 --config retention.ms=1h --config retention.bytes=1GiB")
    page.paste("Export a topic inventory")
    assert node.run("cat topics.csv").split()[1:] == ["jobs,1,1,172800000,-1", "orders,3,1,3600000,1073741824"]


@scenario("topics")
def compaction(page: Page) -> None:
    page.node.serve("ottla dev")
    page.node.run("ottla topic create prices --config cleanup.policy=compact")
    assert [word for word in page.paste("Compact a topic").split() if "=" in word] == ["tea=4"]


@scenario("topics")
def erasure(page: Page) -> None:
    node = f.single(page)
    node.run("ottla topic create users --partitions 3 --config cleanup.policy=compact")
    node.run(r"printf 'ann@example.com=Elm Street\nbob=Oak Street\n' | ottla produce users -k = --partition 2 --compression none")
    search = "grep -rl -e ann@example.com -e 'Elm Street' /var/lib/ottla"
    assert "users-2" in node.run(search)
    block = page.block("Erase a key")
    assert block.through("consume").split() == ["2"]
    block.finish()
    page.block("Erase a key", 1).finish()
    assert node.run(search, 1) == ""
    assert node.run("ottla consume users --key bob --exit-at-end") == "Oak Street\n"
    assert "delete.retention.ms" not in node.column("config list --topic users --non-default", "name")


@scenario("records")
def aborted_records(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    node.spawn("bash -c '(echo 150; tail -f /dev/null) | ottla produce orders --partition 0 --transactional-id import'")
    eventually(lambda: 150 in f.orders(node, "--isolation read-uncommitted"))
    node.run("ottla txn abort import --yes; echo 151 | ottla produce orders --partition 0 --transactional-id import")
    eventually(lambda: 151 in f.orders(node, "--isolation read-committed"))
    assert json.loads(page.paste("Find aborted records"))["offset"] == 50
    assert "aborted-transaction" in page.inline("log dump", "Find aborted records")


@scenario("records")
def consuming(page: Page) -> None:
    node = f.single(page, "log.retention.ms=-1", f"log.message.timestamp.after.max.ms={2**63 - 1}")
    f.create_orders(node)
    assert len(page.inline("--last 10").split()) == 10
    assert f.numbers(page.inline("--offset 42")) == [42]
    assert f.numbers(page.inline("--offset @-1h")) == f.ORDERS
    everything = node.spawn(page.span("--offset start$"))
    everything.runs_until(lambda: f.numbers(everything.stdout) == f.ORDERS)
    tail = node.spawn(page.span("consume orders$"))

    def sees_a_new_record() -> bool:
        node.run("echo 150 | ottla produce orders")
        return bool(tail.stdout)

    tail.runs_until(sees_a_new_record)
    assert set(tail.stop().split()) == {"150"}
    everything.stop()

    producer = node.spawn("{ echo 151; sleep infinity; } | ottla produce orders --partition 0 --transactional-id stuck")
    producer.runs_until(lambda: len(node.items("txn producers orders --open")) == 1)
    producer.signal(signal.SIGKILL)
    page.inline("txn abort --partition")
    eventually(lambda: node.items("txn producers orders --open"), [])
    assert set(f.numbers(page.inline("read-committed"))) == {*f.ORDERS, 150}

    node.run("ottla topic delete orders --yes; ottla topic create orders -c retention.ms=-1")
    for second in (-1, 0, 59, 60):
        node.run(f"echo '{json.dumps({'timestamp': EXAMPLE_TIME_MS + second * 1000, 'value': str(second)})}' | ottla produce orders --input json")
    assert f.numbers(page.inline("..@")) == [0, 59]


@scenario("consumer-groups")
def resets(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    f.create_group(node)
    for part, offsets in {"--to start": [0, 0, 0], "--to end": [50, 50, 50], "@-2h": [0, 0, 0], "--to 7": [7, 0, 0], "--by 1": [8, 0, 0]}.items():
        page.inline(part)
        assert f.committed(node) == offsets
    page.inline("new-app")
    assert f.committed(node, "new-app") == [0, 0, 0]


@scenario("consumer-groups")
def static_member(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    member = node.spawn("kafka-console-consumer --bootstrap-server localhost:9092 --topic orders --group app --from-beginning "
                        "--command-property group.instance.id=worker-1 --command-property session.timeout.ms=600000")
    member.runs_until(lambda: bool(member.stdout))
    member.stop()
    assert node.column("group list", "members") == [1]
    page.inline("remove-members")
    eventually(lambda: node.column("group list", "members"), [0])


@scenario("work-queues")
def share_group(page: Page) -> None:
    node = f.single(page)
    consume = page.block("Work queues").take("share-consumer")
    worker = node.spawn(consume)
    worker.runs_until(lambda: worker.stdout.split() == ["1", "2", "3"])
    eventually(lambda: node.column("group describe workers", "lag"), [0])
    worker.stop()
    eventually(lambda: node.column("group list", "state"), ["Empty"])
    page.inline("group seek workers")
    assert node.run(f"{consume} --max-messages 3").split() == ["1", "2", "3"]
    page.paste("Dead letter queue")
    node.run("echo poison | ottla produce jobs")
    node.spawn(f"{consume} --reject").runs_until(lambda: '"value":"poison"' in page.inline("consume dlq.jobs"))
    assert "dlq.jobs" in page.inline("config list")
    page.inline("config unset")
    assert "dlq.jobs" not in page.inline("config list")
    page.paste("Settings")
    f.expect_config(node, "group others", "share.auto.offset.reset", "earliest")


@scenario("work-queues")
def backoff_and_delay(page: Page) -> None:
    node = f.single(page)
    consume = page.block("Work queues").take("share-consumer")
    page.paste("Retry backoff")
    f.expect_config(node, "group workers", "ottla.share.retry.backoff.ms", 1000)
    node.run("ottla config set --group reminders share.auto.offset.reset=earliest; ottla topic set jobs retention.ms=500000")
    worker = node.spawn(consume.replace("workers", "reminders"))
    worker.runs_until(lambda: any(one["next_due"] for group in node.items("group describe reminders") for one in group.get("work", [])))
    assert not worker.stdout.strip()
    assert "may be deleted while they wait" in node.run("ottla group describe reminders 2>&1")


@scenario("topics")
def policies(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    assert "'orders' violates the policy rule 'names'" in page.paste("Topic policies")
    assert "partitions is 49, but the maximum is 48" in node.run("ottla topic create prod.a:49 2>&1", 1)
    node.run("ottla topic create dev.a")


@scenario("command-line")
def equivalents(page: Page) -> None:
    node = page.node
    node.serve("ottla dev --brokers 3")
    page.inline("topic create orders")
    page.inline("topic grow")
    eventually(lambda: [len(one["replicas"]) for one in f.partitions(node)], [3] * 6)
    page.inline("ottla produce orders")
    consumer = node.spawn(page.span("consume orders"))
    consumer.runs_until(lambda: consumer.stdout == "y\n")
    consumer.stop()
    page.inline("topic trim orders")
    assert f.orders(node) == []
    f.create_group(node)
    page.inline("group delete app")
    assert node.items("group list") == []
    page.inline("topic delete")
    eventually(lambda: node.items("topic list"), [])
    node.run(f"{page.span('completion bash')}; complete -p ottla")
    # fish creates this folder at its first start.
    node.run("mkdir -p ~/.config/fish/completions")
    page.inline("completion fish")
    node.run("grep -q complete ~/.config/fish/completions/ottla.fish")
