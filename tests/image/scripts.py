"""Kafka's scripts in a container, as people and their health checks call them: what they do, and that nothing is dropped silently."""

import payload
from container import Container
from support.waiting import Waiter

AT = "--bootstrap-server=localhost:9092"
VALUE = payload.value("t", 0, 0).decode()
# A pod learns its number only when it starts.
START = """kafka-storage format -t 4L6g3nShT-eMCtK--X86sw -c /opt/kafka/config/server.properties \
--add-scram 'SCRAM-SHA-512=[name=app,password="a b"]' && exec kafka-server-start.sh /opt/kafka/config/server.properties \
--override node.id=${HOSTNAME##*-} --override=log.dirs=/var/lib/kafka/data"""

# Words, input, exit code and a part of what is said.
CALLS = [
    (["kafka-topics", AT, "--create", "--topic=t", "--config=retention.ms=-1"], None, 0, "Created topic t."),
    (["kafka-topics.sh", "--list", "--bootstrap-server", "localhost:9092"], None, 0, "t\n"),
    (["kafka-topics", AT, "--alter", "--topic", "t", "--delete-config", "a"], None, 1, "--delete-config is not supported"),
    (["kafka-topics", "--zookeeper", "zookeeper:2181", "--list"], None, 1, "there is no ZooKeeper"),
    (["ottla-entrypoint", "echo", "a program"], None, 0, "a program\n"),
    (["ottla-entrypoint", "topic", "list", "-b", "localhost:9092"], None, 0, "PARTITIONS"),
    (["kafka-topics", AT, "--describe", "--topic", "t"], None, 0, "\tTopic: t\tPartition: 0\tLeader: 3\t"),
    (["kafka-console-producer", AT, "--topic", "t", "--property", "parse.key=true", "--property", "key.separator=:"], f"k:{VALUE}\r\n", 0, ""),
    (["kafka-console-consumer", AT, "--topic", "t", "--group", "g", "--from-beginning", "--max-messages", "1"], None, 0, f"{VALUE}\n"),
    (["kafka-console-consumer", AT, "--topic", "t", "--timeout-ms", "1"], None, 0, ""),
    (["kafka-get-offsets.sh", AT, "--topic", "t"], None, 0, "t:0:1\n"),
    (["/opt/kafka/bin/kafka-configs.sh", AT, "--describe", "--topic", "t"], None, 0, "  retention.ms=-1 "),
    (["kafka-metadata-quorum", AT, "describe", "--status"], None, 0, "4L6g3nShT-eMCtK--X86sw"),
    (["kafka-acls", AT, "--list"], None, 1, "Authorizer"),
    (["kafka-consumer-groups", AT, "--list"], None, 0, "g\n"),
    (["kafka-broker-api-versions", AT], None, 0, ":9092 (id: 3 rack: null isFenced: false) -> (\n"),
    (["cub", "kafka-ready", "1", "30", "-b", "localhost:9092"], None, 0, ""),
    (["cub", "kafka-ready", "-b", "localhost:9092", "2", "1"], None, 1, ""),
    (["nc", "-z", "localhost", "9092", "-w", "5"], None, 0, ""),
    (["nc", "-zw5", "localhost", "9091"], None, 1, ""),
    (["kafka-storage", "format", "-t", "x", "-c", "x"], None, 0, ""),
    (["kafka-configs", AT, "--describe", "--user", "app"], None, 0, "SCRAM-SHA-512=iterations=4096"),
    (["kafka-log-dirs.sh", AT, "--describe", "--topic-list", "t"], None, 0, '{"brokers":[{"broker":3,"logDirs":[{"partitions":[{"partition":"t-0","size":'),
    (["sh", "-c", f"./opt/kafka/bin/kafka-topics.sh {AT} --list && opt/bitnami/kafka/bin/kafka-topics.sh {AT} --list && bin/kafka-topics.sh {AT} --list"], None, 0, "t\n"),
]


def check(image):
    container = Container(image, command=["sh", "-c", START], hostname="kafka-3")
    try:
        container.start()
        is_over = lambda: container.process.poll() is not None or not container.execute(["kafka-broker-api-versions", AT])[0]
        assert Waiter(60, pause=0.1).holds(is_over) and container.process.poll() is None, container.said()[-3000:]
        for words, text, wanted, part in CALLS:
            code, said = container.execute(words, text)
            assert (code, part in said) == (wanted, True), f"{' '.join(words)}: exit {code}, {said!r}"
        container.wait_for("Kafka Server started")
    finally:
        container.stop()
