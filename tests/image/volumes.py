"""Which directory gets the data, for the volumes and variables of the replaced images."""
import os
from dataclasses import dataclass, field

from container import Container
from image import Image
from startup import output, running

DEFAULT = "/var/lib/ottla"
STARTED = "Kafka Server started"
# Starts a broker as release 0.2.0 did where it ignored the volume, and stops it again.
EARLIER_START = f"""mkfifo /tmp/ready; ottla serve --print json --set log.dirs={DEFAULT} >/tmp/ready 2>/dev/null &
read </tmp/ready; kill $!; wait; exec ottla-server"""


@dataclass
class Case:
    volume: str | None
    data: str
    environment: dict[str, str] = field(default_factory=dict)
    command: list[str] | None = None
    #: A pattern for the only warning of the image's scripts.
    warning: str | None = None
    #: The volume is a directory of the host that belongs to the image's user, and not a named volume.
    is_bind: bool = False


CASES = {
    "Bitnami's data directory": Case("/bitnami/kafka/data", "/bitnami/kafka/data"),
    "Apache without variables": Case("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    "Apache with variables": Case("/tmp/kafka-logs", "/tmp/kafka-logs", {"KAFKA_NODE_ID": "1"}),
    "log.dir in a volume": Case("/data", "/data/kafka", {"KAFKA_LOG_DIR": "/data/kafka"}, is_bind=True),
    "log.dir without a volume": Case(None, "/tmp/mine", {"KAFKA_CFG_LOG_DIR": "/tmp/mine"}),
    "log.dir for text logs": Case("/var/lib/kafka/data", "/var/lib/kafka/data", {"KAFKA_LOG_DIR": "/var/log/kafka"},
                                  warning="log.dir=/var/log/kafka has no effect.*/var/lib/kafka/data"),
    "log.dirs beside the volume": Case("/var/lib/kafka/data", "/tmp/kraft-combined-logs", {"KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs"},
                                       warning="/var/lib/kafka/data stays empty.*/tmp/kraft-combined-logs"),
    "kafka-server-start": Case("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs",
                               command=["kafka-server-start.sh", "config/kraft/server.properties"]),
    "earlier data": Case("/tmp/kafka-logs", DEFAULT, command=["bash", "-c", EARLIER_START], warning=f"stays in {DEFAULT}, and /tmp/kafka-logs"),
}


def check(image: Image, case: Case) -> None:
    container = Container(image, case.environment, command=case.command, volumes=[case.volume] if case.volume else [])
    if case.is_bind:
        os.chown(f"{container.root}{case.volume}", 1000, 1000)
    with running(container):
        container.wait_for(STARTED)
        found = output(container, "find /bitnami /data /tmp /var/lib -name meta.properties 2>/dev/null; true")
        assert found == f"{case.data}/meta.properties\n", found
        if case.warning:
            container.wait_for(f"warning: .*{case.warning}", seconds=10)
        assert container.said().count("warning: ") == bool(case.warning), container.said()


def another_owner(image: Image) -> None:
    """Bitnami's image runs as user 1001, to whom people give their directory."""
    for user, expected in (("1000:0", "user 1000 cannot write to /bitnami/kafka/data, which belongs to user 1001"), ("1001:1001", STARTED)):
        container = Container(image, volumes=["/bitnami/kafka/data"])
        container.user = user
        os.chown(container.root / "bitnami/kafka/data", 1001, 1001)
        with running(container):
            container.wait_for(expected)
