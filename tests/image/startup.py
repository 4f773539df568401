"""What a container has and does when it starts: CA certificates, declared topics, Bitnami's init scripts, and IPv6."""
import contextlib
import json
import ssl
import urllib.request
from collections.abc import Callable, Iterator

import yaml
from compose import becomes_healthy
from container import Container, run
from image import REPOSITORY, Image

APPLY = "/etc/ottla/apply"
SCRIPTS = "/docker-entrypoint-initdb.d"
TOPICS = "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092"


@contextlib.contextmanager
def running(container: Container) -> Iterator[Container]:
    try:
        yield container.start()
    finally:
        container.stop(patience=0)


def output(container: Container, script: str) -> str:
    code, text = container.execute(["bash", "-c", script])
    assert code == 0, f"{script}: {text}"
    return text


def ca_certificates(image: Image) -> None:
    with running(Container(image, command=["sh", "-c", "true"])) as container:
        bundle = output(container, "cat /etc/ssl/certs/ca-certificates.crt")
    assert "Amazon Root CA 1" in str(ssl.create_default_context(cadata=bundle).get_ca_certs())


def init_scripts(image: Image) -> None:
    twice = "mkfifo /tmp/continue /tmp/restart; ottla-server & read </tmp/restart; kill $!; wait; echo restarting; exec ottla-server"
    container = Container(image, {"KAFKA_CFG_LOG_DIRS": "/bitnami/my data"}, command=["bash", "-c", twice], volumes=["/bitnami", SCRIPTS])
    container.put(f"{SCRIPTS}/1 first.sh", f"#!/bin/sh\n{TOPICS} --create --topic orders\necho first >>/tmp/runs", 0o755)
    container.put(f"{SCRIPTS}/2.sh", "echo second >>/tmp/runs; echo paused; read </tmp/continue", 0o644)
    container.put(f"{SCRIPTS}/3.txt", "echo text >>/tmp/runs", 0o755)
    with running(container):
        container.wait_for("paused")
        assert container.execute(image.health)[0] == 1, "the container is healthy before its scripts have ended"
        output(container, "echo >/tmp/continue")
        becomes_healthy("the broker", container, image.health)
        assert output(container, f"{TOPICS} --list") == "orders\n"
        container.wait_for(r"skipping .*/3\.txt")
        output(container, "echo >/tmp/restart")
        container.wait_for("(?s)restarting.*Kafka Server started")
        becomes_healthy("the restarted broker", container, image.health)
        assert output(container, "cat /tmp/runs") == "first\nsecond\n"


def failing_init_script(image: Image) -> None:
    container = Container(image, volumes=[SCRIPTS])
    container.put(f"{SCRIPTS}/1.sh", "exit 7", 0o644)
    container.put(f"{SCRIPTS}/2.sh", "touch /tmp/second", 0o644)
    with running(container):
        container.wait_for(r"error: .*/1\.sh exited with 7")
        becomes_healthy("the broker", container, image.health)
        output(container, "test ! -e /tmp/second")


def declared_topics(image: Image) -> None:
    # Nothing in the container can reach the advertised address, as with a published port.
    environment = {"KAFKA_CREATE_TOPICS": "orders:9:1; prices:2:1:compact,delete\nplain;", "KAFKA_CREATE_TOPICS_SEPARATOR": ";",
                   "KAFKA_LISTENERS": "PLAINTEXT://:9092", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092"}
    container = Container(image, environment, volumes=[APPLY])
    container.put(f"{APPLY}/shop.yaml", "topics: [{name: orders, partitions: 3}]", 0o644)
    with running(container):
        container.wait_for("Kafka Server started")
        topics = json.loads(output(container, "ottla export --only topics --format json"))["items"][0]["topics"]
        assert [(one["name"], one["partitions"], one.get("config")) for one in topics] == [
            ("orders", 3, None), ("plain", 1, None), ("prices", 2, {"cleanup.policy": "compact,delete"})], topics
        becomes_healthy("the broker", container, image.health)


def one_invalid_topic(image: Image) -> None:
    container = Container(image, {"KAFKA_CREATE_TOPICS": "wide:1:3,orders:1:1,bad/name:1:1,orders:1:1,prices:1:1:compact"})
    with running(container):
        container.wait_for(r"(?s)(?=.*error: bad/name:1:1 in)(?=.*warning: wide:1:3 in .* more replicas)(?=.*Kafka Server started)")
        assert output(container, f"{TOPICS} --list") == "orders\nprices\n"


def invalid_declaration(image: Image) -> None:
    container = Container(image, volumes=[APPLY])
    container.put(f"{APPLY}/shop.yaml", "topic: []", 0o644)
    with running(container):
        container.wait_for(r"(?s)(?=.*shop\.yaml:1: unknown key topic)(?=.*Kafka Server started)")
        assert container.execute(image.health)[0] == 1, "the container is healthy without its topics"


def compose_services(image: Image) -> None:
    service = yaml.safe_load((REPOSITORY / "docker/compose.yaml").read_text())["services"]["ottla"]
    assert {"127.0.0.1:8081:8081", "127.0.0.1:8082:8082"} <= set(service["ports"])
    assert all(port.startswith("127.0.0.1:") for port in service["ports"]), "other machines could connect without a login"
    with running(Container(image, service["environment"])) as container:
        becomes_healthy("the broker", container, image.health)
        body = json.dumps({"value_schema": '"string"', "records": [{"value": "tea"}]}).encode()
        request = urllib.request.Request(f"http://localhost:{container.publish(8082)}/topics/orders", body)
        request.add_header("Content-Type", "application/vnd.kafka.avro.v2+json")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=60) as response:
            assert json.load(response)["offsets"][0]["offset"] == 0
        with opener.open(f"http://localhost:{container.publish(8081)}/subjects", timeout=60) as response:
            assert json.load(response) == ["orders-value"]


def ipv6_only(image: Image, serves: Callable[[str], None]) -> None:
    run("ip", "address", "add", "fd88::1/64", "dev", "containers", "nodad")
    container = Container(image, {"OTTLA_HTTP_LISTENER": "[::1]:9644", "OTTLA_SCHEMA_REGISTRY_LISTENER": "0.0.0.0:8081"})
    container.address = "fd88::2"
    with running(container):
        container.wait_for("Kafka Server started")
        serves(f"[{container.address}]:9092")
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://[{container.address}]:8081/subjects", timeout=60) as response:
            assert response.read() == b"[]"
        output(container, f"nc -z {container.address} 9092 && cub kafka-ready -b '[{container.address}]:9092' 1 60")
        becomes_healthy("the broker", container, image.health)
