"""Migrating from a real Apache Kafka, and mirroring another Ottla."""
import json

import fixtures as f
from machines import Machine, add_host, eventually
from scenario import Page, scenario

KAFKA = """process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=kafka:9093
log.dirs=/var/lib/kafka/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1"""
SCRAM = "sasl.enabled.mechanisms=SCRAM-SHA-512"


def records(node: Machine) -> list[str]:
    return sorted(node.run("ottla consume orders --exit-at-end --format json").splitlines())


def start_kafka(page: Page) -> Machine:
    kafka = page.machine("kafka")
    kafka.configure(KAFKA, f.AUTHORIZER, "metadata.log.max.snapshot.interval.ms=3000")
    kafka.start("kafka-storage format --standalone -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties; kafka-server-start server.properties")
    f.wait_for_brokers(kafka, 1)
    return kafka


@scenario("migrating")
def group_offsets(page: Page) -> None:
    kafka, node = start_kafka(page), f.single(page)
    add_host(node.address, "ottla")
    kafka.run("ottla topic create orders --partitions 3 -c retention.ms=-1")
    # The value is the offset in Kafka. Timestamps rise by a millisecond, except at offsets 43 (equal) and 46 (out of order).
    rows = [{"partition": partition, "value": str(offset), "timestamp": 1_700_000_000_000 + {43: 42, 46: 20}.get(offset, offset)}
            for partition in range(3) for offset in range(50)]
    (kafka.home / "rows").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    # The trim makes the copy's offsets differ.
    kafka.run("ottla produce orders --input json < rows; ottla topic trim orders --before 10 --yes")
    kafka.run("ottla group seek app --topic orders --to end --yes; ottla group seek app --topic orders:0 --to 40 --yes")
    page.paste("From a running Kafka: a one-time")
    block = page.block("Set consumer group offsets")
    assert "COMMITTED" in block.through("group describe")
    look_up = block.take("consume")
    for committed, resumed in ((40, 40), (43, 42), (46, 20)):
        node.run(look_up.replace("--offset 40", f"--offset {committed}"))
        page.paste("Set consumer group offsets", 1)
        assert f.committed(node) == [resumed - 10, 40, 40]
        assert f.orders(node, "--group app") == list(range(resumed, 50))
    # `export` would hide the exit code.
    assert node.run(look_up.replace("--offset 40", "--offset 50").removeprefix("export ") + '; printf %s "$NEXT"') == ""


def migrate_with_a_mirror(page: Page, kafka: Machine) -> None:
    node = page.node
    kafka.run("echo ann-secret | ottla user set ann; echo x | ottla user set bob")
    eventually(lambda: len(kafka.items("user list")), 2)
    kafka.run("ottla user delete bob --yes")
    f.create_group(kafka)
    node.configure(page.properties("Migrating from Kafka", 1), file="/etc/ottla/old.properties")
    page.paste("Migrating from Kafka")
    page.paste("Users, ACLs")
    page.paste("Migrating from Kafka", 1)
    page.inline("mirror delete")
    assert f.committed(node) == [4, 4, 4]
    assert node.column("user list", "user") == ["ann"]
    login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=ann -X sasl.password=ann-secret"
    assert f.orders(node, f"-b ottla:9094 {login}") == f.ORDERS

    def users_in(suffix: str) -> list[str]:
        node.run(f"mkdir -p {suffix}; cp /var/lib/kafka/data/__cluster_metadata-0/{{partition.metadata,*.{suffix}}} {suffix}")
        return node.column(f"user import {suffix} --dry-run", "user")

    assert users_in("log") == ["ann"]
    eventually(lambda: users_in("checkpoint"), ["ann"])


@scenario("migrating")
def from_kafka(page: Page) -> None:
    kafka = start_kafka(page)
    f.create_orders(kafka)
    kafka.run("ottla acl grant ann read orders; ottla quota set --user ann produce=1MiB")
    original, node = records(kafka), page.node
    assert len(original) == len(f.ORDERS)

    add_host(node.address, "ottla")
    node.configure(KAFKA.replace("kafka:", "ottla:"))
    node.start(page.block("Try it").take("dev"))
    node.broker.runs_until(lambda: "bootstrap" in node.broker.stdout)
    node.run("ottla mirror status --wait")
    assert records(node) == original
    page.inline("failover source")
    f.fill_orders(node)
    node.broker.stop()

    page.paste("Reuse Kafka's")
    node.configure("log.dirs=/var/lib/ottla", f.AUTHORIZER, SCRAM, page.properties("Migrating from Kafka"))
    node.configure("listeners=PLAINTEXT://:9092,CONTROLLER://:9093,SASL_PLAINTEXT://:9094")
    node.serve(page.span("serve"))
    migrate_with_a_mirror(page, kafka)
    assert records(node) == original
    node.run("ottla topic delete orders --yes")

    assert "User:ann" in page.inline("kafka-acls")
    assert "producer_byte_rate" in page.inline("kafka-configs")
    page.paste("From a running Kafka: a one-time")
    assert records(node) == original
    node.run("ottla topic delete orders --yes")

    # The file's comment asks for this change on a single node.
    node.configure(page.properties("From a running Kafka: Mirror").replace("factor=3", "factor=1"), file="mirror.properties")
    mirror_maker = node.spawn(page.span("connect-mirror-maker"))
    mirror_maker.runs_until(lambda: records(node) == original)
    mirror_maker.stop()
    node.run("ottla topic delete orders --yes")

    kafka.broker.stop()
    page.paste("From the disk")
    assert records(node) == original
    assert len(page.inline("data/orders-0").splitlines()) == 50


@scenario("mirroring")
def standby(page: Page) -> None:
    settings = ("log.dirs=/var/lib/ottla", f.AUTHORIZER, page.properties("migrating#Migrating from Kafka"))
    node, source = f.single(page, *settings), page.machine("kafka")
    source.configure(*settings, SCRAM, "listeners=SASL_PLAINTEXT://:9092,PLAINTEXT://:9094")
    source.serve()
    source.run("export OTTLA_BOOTSTRAP_SERVERS=kafka:9094; echo mirror-secret | ottla user set mirror")
    f.create_orders(source)
    f.create_group(source)
    node.configure(page.properties("The client file"), file="/etc/ottla/old.properties")
    page.node = source
    page.paste("Permissions")
    page.node = node
    page.paste("Select")
    node.run("ottla mirror promote old")
    assert (records(node), f.committed(node)) == (records(source), [4, 4, 4])

    f.fill_orders(node)
    node.run("ottla group seek app --topic orders --to end --yes")
    source.run("ottla acl grant mirror write orders; ottla acl grant mirror read group:app")
    page.paste("Go back")
    assert (records(source), f.committed(source)) == (records(node), [100, 100, 100])

    source.kill()
    page.paste("Fail over")
    f.fill_orders(node)
    page.paste("Delete a mirror")
    source.serve()
    source.configure("bootstrap.servers=node1:9092", file="/etc/ottla/new.properties")
    page.node = source
    page.paste("Fail over", 1)
    assert f.orders(source) == sorted(f.ORDERS * 3)
