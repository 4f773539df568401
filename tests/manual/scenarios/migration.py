"""Migrating from a real Apache Kafka."""
import fixtures as f
from machines import Machine, add_host
from scenario import Page, scenario

KAFKA = """process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=kafka:9093
log.dirs=/var/lib/kafka/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1"""


def records(node: Machine) -> list[str]:
    return sorted(node.run("ottla consume orders --exit-at-end --format json").splitlines())


@scenario("migrating")
def from_kafka(page: Page) -> None:
    kafka = page.machine("kafka")
    kafka.configure(KAFKA, f.AUTHORIZER)
    kafka.start("kafka-storage format --standalone -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties; kafka-server-start server.properties")
    f.wait_for_brokers(kafka, 1)
    f.create_orders(kafka)
    kafka.run("ottla acl grant ann read orders; ottla quota set --user ann produce=1MiB")
    original, node = records(kafka), page.node
    assert len(original) == len(f.ORDERS)

    add_host(node.address, "ottla")
    node.configure(KAFKA.replace("kafka:", "ottla:"))
    page.paste("Migrating from Kafka")
    node.configure("log.dirs=/var/lib/ottla")
    node.serve(page.span("serve"))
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
