"""Testcontainers' example of a Confluent cluster, which counts the brokers with `kafka-metadata-shell` until all have joined."""

from container import Container
from image import Image
from modules import CLUSTER, RUNNING, kraft
from support.waiting import Waiter

SNAPSHOT = "/var/lib/kafka/data/__cluster_metadata-0/00000000000000000000.log"
LIST = f"kafka-metadata-shell --snapshot {SNAPSHOT} ls /brokers"
REFUSED = ["", f"--snapshot {SNAPSHOT}", f"--snapshot {SNAPSHOT} ls /topics", f"--snapshot {SNAPSHOT} cat /brokers",
           f"--snapshot {SNAPSHOT} ls /brokers /topics", "--snapshot /backup/other.checkpoint ls /brokers"]


def broker(image: Image, number: int) -> Container:
    """As in the example, the address for clients is a port of the host, which the container cannot reach."""
    settings = kraft(9092, 9093, KAFKA_NODE_ID=str(number), KAFKA_BROKER_ID=str(number), CLUSTER_ID=CLUSTER,
                     KAFKA_CONTROLLER_QUORUM_VOTERS=",".join(f"{one}@broker-{one}:9094" for one in range(3)))
    advertised = f"PLAINTEXT://localhost:{32768 + number},BROKER://broker-{number}:9093"
    command = ["sh", "-c", f"KAFKA_ADVERTISED_LISTENERS={advertised} exec /etc/confluent/docker/run"]
    return Container(image, settings, command=command, hostname=f"broker-{number}")


def wait_for_count(container: Container, count: int) -> None:
    Waiter(60, pause=0.2).until(lambda: f"{count} brokers: {container.execute(LIST.split())}\n{container.said()[-3000:]}",
                                lambda: container.execute(["sh", "-c", f"{LIST} | wc -l"]) == (0, f"{count}\n"))


def check(image: Image) -> None:
    brokers = [broker(image, number) for number in range(3)]
    try:
        for one in brokers:
            one.knows({other.hostname: other.address for other in brokers})
        first = brokers[0].start()
        code, said = first.execute(LIST.split())
        assert code == 1 and "no broker in this container responds" in said, said
        brokers[1].start()
        # With two threads, the example starts the third broker only after this line.
        first.wait_for(RUNNING)
        brokers[2].start()
        wait_for_count(first, 3)
        assert first.execute(["kafka-metadata-shell.sh", f"--snapshot={SNAPSHOT}", "ls", "/brokers"]) == (0, "0\n1\n2\n")
        for arguments in REFUSED:
            code, said = first.execute(["kafka-metadata-shell", *arguments.split()])
            assert code == 1 and "supports only" in said, f"{arguments}: exit {code}, {said!r}"
        brokers.pop().stop()
        wait_for_count(first, 2)
    finally:
        for one in brokers:
            one.stop(patience=0)
