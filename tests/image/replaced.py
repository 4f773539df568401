"""Setups of the replaced images that need more than a Compose file: brokers that relied on ZooKeeper, and Bitnami's certificates."""
import subprocess
from collections.abc import Callable
from pathlib import Path

from container import Container
from image import Image
from startup import output, running
from support.certificates import make_authority, make_certificate

CERTS = "/bitnami/kafka/config/certs"


def zookeeper(image: Image, client: Callable[[list[str]], tuple[int, str]]) -> None:
    """The brokers run alone, even with one cluster id. The log and `doctor` say so."""
    shared = {"CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw", "KAFKA_DEFAULT_REPLICATION_FACTOR": "2"}
    confluent = Container(image, {**shared, "KAFKA_BROKER_ID": "1", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"})
    bitnami = Container(image, {**shared, "KAFKA_CFG_BROKER_ID": "2", "KAFKA_CFG_ZOOKEEPER_CONNECT": "zookeeper:2181"})
    with running(confluent), running(bitnami):
        for broker in (confluent, bitnami):
            broker.wait_for("Kafka Server started")
            broker.wait_for("WARN.*runs alone.*controller.quorum.voters")
        code, text = client(["ottla", "doctor", "-b", f"{confluent.address}:9092,{bitnami.address}:9092"])
    assert code == 3, text
    for part in ("2 different clusters", "runs alone", "default.replication.factor is 2, but the cluster has 1 broker"):
        assert part in text, text


def bitnami_certificates(image: Image, kind: str) -> None:
    """The key store is found by its name, and clients need a certificate unless a variable says otherwise."""
    environment = {
        "KAFKA_CFG_LISTENERS": "STRICT://:9092,OPEN_TLS://:9093", "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "STRICT",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "STRICT:SSL,OPEN_TLS:SSL", "KAFKA_TLS_OPEN_TLS_CLIENT_AUTH": "none",
        **({"KAFKA_TLS_TYPE": "PEM"} if kind == "PEM" else {"KAFKA_CERTIFICATE_PASSWORD_FILE": f"{CERTS}/password"}),
    }
    container = Container(image, environment, volumes=[CERTS])
    folder = Path(f"{container.root}{CERTS}")
    make_certificate(folder, "kafka", ["localhost"], make_authority(folder))
    make = """
        mv ca.crt kafka.truststore.pem; mv kafka.crt kafka.keystore.pem; mv kafka.key kafka.keystore.key; rm ca.pem kafka.pem
        echo store-secret >password
        openssl pkcs12 -export -passout file:password -inkey kafka.keystore.key -in kafka.keystore.pem -out kafka.keystore.jks
        openssl pkcs12 -export -passout file:password -nokeys -in kafka.truststore.pem -out kafka.truststore.jks
        chmod 644 *"""
    subprocess.run(["sh", "-ec", make], cwd=folder, check=True, capture_output=True)
    anonymous = f"ottla topic list -X security.protocol=SSL -X ssl.ca.location={CERTS}/kafka.truststore.pem"
    certificate = f"-X ssl.certificate.location={CERTS}/kafka.keystore.pem -X ssl.key.location={CERTS}/kafka.keystore.key"
    with running(container):
        container.wait_for("Kafka Server started")
        output(container, f"{anonymous} -b localhost:9092 {certificate} && {anonymous} -b localhost:9093")
        code, text = container.execute([*anonymous.split(), "-b", "localhost:9092"])
        assert code and "certificate" in text, text
        assert "no effect" not in container.said(), container.said()
