"""The production layout, with Ottla or Apache Kafka: three controllers and three brokers, each on its own host.

The brokers have racks, two disks, an internal and an external listener. TLS and SASL protect every link, and ACLs every resource.
Nodes resolve only internal names and clients only external ones, so a mixed-up address fails.
A layout first moves this process into its own network, for good: download everything before. Needs root.
"""
import base64
import contextlib
import ctypes
import functools
import http.client
import itertools
import os
import shutil
import signal
import socket
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from support.certificates import make_authority, make_certificate
from support.network import Network
from support.process import Process, stop_all
from support.tools import jars, java, need
from support.waiting import Waiter

Settings = Mapping[str, object]
BROKERS, CONTROLLERS = (0, 1, 2), (100, 101, 102)
NODES = CONTROLLERS + BROKERS
#: OPEN is a listener without TLS, for clients that cannot use it.
PORTS = {"OPEN": 9092, "CONTROLLER": 9093, "EXTERNAL": 9094, "INTERNAL": 19092}
HTTP_PORT = 9644
#: The super user, whom the nodes use too, and a user with ACLs. A user's password is its name.
ADMIN, USER = "admin", "app"
SCRAM = "SCRAM-SHA-512"
#: Seconds for a start or a command. Only a failing test waits this long.
TIMEOUT = 300
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
NETWORK_NUMBERS = itertools.count(1)


def run(*words: object, stdin: str = "") -> str:
    done = subprocess.run([str(word) for word in words], input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if done.returncode:
        sys.exit(f"exit code {done.returncode} of {' '.join(map(str, words))}\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def write_properties(file: Path, settings: Settings) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items() if value is not None))
    return file


def login(mechanism: str, user: str, accounts: Iterable[str] = ()) -> str:
    """A JAAS line that logs in as `user`, and accepts the `accounts`."""
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    options = [f'username="{user}"', f'password="{user}"', *(f'user_{name}="{name}"' for name in accounts)]
    return f"org.apache.kafka.common.security.{module} required {' '.join(options)};"


@functools.cache
def isolate() -> None:
    """Does `unshare --net --mount` for the calling thread, and for all threads and processes that it starts later."""
    need(("iproute2", "ip"), ("openssl", "openssl"))
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        sys.exit(f"the production layout needs root, for namespaces: {os.strerror(ctypes.get_errno())}")
    run("sh", "-ec", """
        mount --make-rprivate /
        mkdir -p /run/netns
        mount -t tmpfs tmpfs /run/netns
        echo "127.0.0.1 localhost $0" > /run/netns/hosts
        mount --bind /run/netns/hosts /etc/hosts
        ip link set lo up""", socket.gethostname())


class Hosts(Network):
    """A network namespace for each node, numbered from 1 as addresses are. Two layouts can exist at once."""

    def __init__(self) -> None:
        isolate()
        super().__init__(False, [node + 1 for node in NODES])
        self.number = next(NETWORK_NUMBERS)
        self.tag, self.net, self.real = f"{self.number}x", f"10.0.{self.number}", True
        self.make()

    def host(self, n: int) -> str:
        return super().host(n + 1)

    def prefix(self, n: int) -> list[str]:
        return super().prefix(n + 1)


class Layout:
    """The hosts, files and processes that both products have. `settings` add to the properties of every node.

    With `accounts`, the listener OPEN asks for one of these names by SASL/PLAIN. Otherwise its clients are ANONYMOUS.
    The `trusted` users get ACLs that allow everything.
    """

    BROKER_LISTENERS: tuple[str, ...] = ("EXTERNAL", "INTERNAL", "OPEN")

    def __init__(self, folder: Path, settings: Settings | None = None, accounts: Iterable[str] = (),
                 trusted: Iterable[str] = (USER, "ANONYMOUS")) -> None:
        self.folder, self.settings, self.accounts, self.trusted = folder.resolve(), dict(settings or {}), list(accounts), list(trusted)
        self.ca = self.folder / "ca.crt"
        self.running: dict[int, Process] = {}

    def prepare_disks(self) -> None:
        """Runs before the first start."""

    def command(self, node: int) -> list[str]:
        raise NotImplementedError

    def is_ready(self, node: int) -> bool:
        raise NotImplementedError

    def create_users(self) -> None:
        """Gives USER a SCRAM password, and the trusted users their ACLs."""
        raise NotImplementedError

    @staticmethod
    def internal_name(node: int) -> str:
        return f"{'broker' if node in BROKERS else 'controller'}{node}"

    def external_name(self, node: int) -> str:
        return f"kafka{node}.site{self.hosts.number}.test"

    def address(self, node: int, listener: str = "EXTERNAL") -> str:
        name = self.external_name(node) if listener in ("EXTERNAL", "OPEN") else self.internal_name(node)
        return f"{name}:{PORTS[listener]}"

    def addresses(self, listener: str = "EXTERNAL") -> str:
        return ",".join(self.address(node, listener) for node in BROKERS)

    def disks(self, node: int) -> list[Path]:
        return [self.folder / self.internal_name(node) / f"disk{disk}" for disk in ((1, 2) if node in BROKERS else (1,))]

    def file(self, node: int, suffix: str) -> Path:
        return self.folder / f"{self.internal_name(node)}.{suffix}"

    def properties(self, node: int) -> Settings:
        listeners = self.BROKER_LISTENERS if node in BROKERS else ("CONTROLLER",)
        protocols = dict.fromkeys(PORTS, "SASL_SSL") | {"OPEN": "SASL_PLAINTEXT" if self.accounts else "PLAINTEXT"}
        accounts = {"CONTROLLER": [ADMIN], "INTERNAL": [ADMIN], "EXTERNAL": [ADMIN, USER]} | ({"OPEN": self.accounts} if self.accounts else {})
        external = {"listener.name.external.sasl.enabled.mechanisms": f"PLAIN,{SCRAM}",
                    f"listener.name.external.{SCRAM.lower()}.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;"}
        return {
            "node.id": node, "process.roles": "broker" if node in BROKERS else "controller", "broker.rack": f"rack{node % 100}",
            "log.dirs": ",".join(map(str, self.disks(node))),
            "listeners": ",".join(f"{name}://:{PORTS[name]}" for name in listeners),
            "advertised.listeners": ",".join(f"{name}://{self.address(node, name)}" for name in listeners),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
            "inter.broker.listener.name": "INTERNAL", "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": ",".join(self.address(one, "CONTROLLER") for one in CONTROLLERS),
            "ssl.keystore.type": "PEM", "ssl.keystore.location": self.folder / "node.pem",
            "ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca,
            "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
            **{f"listener.name.{name.lower()}.plain.sasl.jaas.config": login("PLAIN", ADMIN, names)
               for name, names in accounts.items() if name in (*listeners, "CONTROLLER")},
            **(external if node in BROKERS else {}),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": f"User:{ADMIN}",
            "default.replication.factor": 3, "min.insync.replicas": 2,
            # Saves two cores the work of 150 replicated partitions.
            "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 3,
            "group.initial.rebalance.delay.ms": 0,
            **self.settings,
        }

    def write_certificates(self) -> None:
        names = [*map(self.internal_name, NODES), *map(self.external_name, BROKERS)]
        make_certificate(self.folder, "node", names, make_authority(self.folder))

    def java_settings(self, user: str = USER) -> Settings:
        mechanism = SCRAM if user == USER else "PLAIN"
        return {"security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca,
                "sasl.mechanism": mechanism, "sasl.jaas.config": login(mechanism, user)}

    def command_config(self, user: str = USER) -> Path:
        """The file for `--command-config` of Kafka's tools and of `ottla`."""
        return write_properties(self.folder / f"{user}.properties", self.java_settings(user))

    def librdkafka_config(self) -> Path:
        """USER's settings as a file for kcat and other programs on librdkafka, whose SCRAM before 2.6.1 no broker accepts."""
        settings = {"security.protocol": "SASL_SSL", "ssl.ca.location": self.ca, "sasl.mechanisms": "PLAIN", "sasl.username": USER, "sasl.password": USER}
        return write_properties(self.folder / "librdkafka.properties", settings)

    def __enter__(self) -> Layout:
        self.hosts = Hosts()
        self.folder.mkdir(parents=True)
        with open("/etc/hosts", "a") as hosts:
            hosts.writelines(f"{self.hosts.host(node)} {self.external_name(node)}\n" for node in BROKERS)
        (self.folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{self.hosts.host(node)} {self.internal_name(node)}\n" for node in NODES))
        self.write_certificates()
        for node in NODES:
            write_properties(self.file(node, "properties"), self.properties(node))
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.prepare_disks()
            # A Kafka broker that fetches from a first leader which loses its log never learns the voters again.
            self.start(*CONTROLLERS)
            self.start(*BROKERS)
            self.create_users()
            on_failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(*self.running, how=signal.SIGKILL)
        self.hosts.remove()

    def start(self, *nodes: int) -> None:
        """Returns when they are ready. The nodes end with the calling thread."""
        enter = 'mount --bind "$0" /etc/hosts; hostname "$1"; shift; exec setpriv --pdeathsig KILL "$@"'
        for node in nodes:
            host = [*self.hosts.prefix(node), "unshare", "--mount", "--uts", "sh", "-ec", enter, self.folder / "hosts", self.internal_name(node)]
            log = self.file(node, "log")
            if log.exists():
                with self.file(node, "earlier.log").open("ab") as earlier:
                    earlier.write(log.read_bytes())
                log.unlink()
            self.running[node] = Process([*host, *self.command(node)], log).start()
        for node in nodes:
            self.wait(f"{self.internal_name(node)} is ready", functools.partial(self.is_ready, node))

    def stop(self, *nodes: int, how: signal.Signals = signal.SIGTERM) -> None:
        stop_all([self.running.pop(node) for node in nodes], how)

    def restart(self) -> None:
        """Restarts one broker after the other."""
        for node in BROKERS:
            self.stop(node)
            self.start(node)

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        def is_met() -> bool:
            if condition():
                return True
            if exited := [node for node, one in self.running.items() if not one.is_running()]:
                sys.exit(f"a node exited before {what}\n{self.logs(exited)}")
            return False

        if not Waiter(TIMEOUT, pause=0.1).holds(is_met):
            sys.exit(f"{TIMEOUT} s passed before {what}\n{self.logs(self.running)}")

    def logs(self, nodes: Iterable[int] = NODES) -> str:
        """The end of each node's log."""
        return "\n".join(f"{self.internal_name(node)}:\n{self.file(node, 'log').read_text(errors='replace')[-2000:]}" for node in nodes)


class OttlaLayout(Layout):
    # Ottla replicates over the inter-broker listener only if that is plaintext. Kafka forbids a broker the controller listener.
    BROKER_LISTENERS = (*Layout.BROKER_LISTENERS, "CONTROLLER")

    def __init__(self, binary: Path | str, folder: Path, settings: Settings | None = None, **users: Iterable[str]) -> None:
        # Leaders stay in place, as in Kafka, so that no case depends on the balancer's timing.
        super().__init__(folder, {"ottla.balance": "off", "ottla.http.listener": f"0.0.0.0:{HTTP_PORT}", **(settings or {})}, **users)
        self.binary = str(binary)

    def command(self, node: int) -> list[str]:
        return [self.binary, "serve", "-c", str(self.file(node, "properties"))]

    def is_ready(self, node: int) -> bool:
        connection = http.client.HTTPConnection(self.hosts.host(node), HTTP_PORT, timeout=10)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        return False

    def cli(self, *words: str, user: str = ADMIN, broker: int = BROKERS[0]) -> list[str]:
        """The command line of `ottla WORDS`."""
        return [self.binary, *words, "-b", self.address(broker), "--command-config", str(self.command_config(user)), "--timeout", "120s"]

    def create_users(self) -> None:
        for user, resource in itertools.product(self.trusted, ("*", "group:*", "txn:*", "cluster")):
            run(*self.cli("acl", "grant", user, "all", resource))
        # A change is visible at first only on the broker that took it. A broker has applied the ACLs once it accepts a later password.
        run(*self.cli("user", "set", USER), stdin=f"{USER}\n")
        for broker in BROKERS:
            command = self.cli("broker", "apis", user=USER, broker=broker)
            self.wait(f"broker {broker} has the users", lambda command=command: not subprocess.run(command, capture_output=True, check=False).returncode)


class KafkaLayout(Layout):
    def __init__(self, cache: Path, folder: Path, settings: Settings | None = None, **users: Iterable[str]) -> None:
        # Six JVMs that start on two cores are slower than Kafka's timeouts expect.
        timeouts = {"controller.quorum.fetch.timeout.ms": 20_000, "controller.quorum.request.timeout.ms": 20_000,
                    "broker.session.timeout.ms": 60_000, "initial.broker.registration.timeout.ms": TIMEOUT * 1000}
        super().__init__(folder, {**timeouts, **(settings or {})}, **users)
        self.jars = jars(cache, "kafka")

    def prepare_disks(self) -> None:
        """Formats one controller and derives the other disks from it, which saves five JVMs."""
        def new_id() -> str:
            # Kafka's tools would take a leading dash for an option.
            return base64.urlsafe_b64encode(b"\x01" + uuid.uuid4().bytes[1:]).decode().rstrip("=")

        cluster, ids = new_id(), {disk: new_id() for node in NODES for disk in self.disks(node)}
        voters = ",".join(f"{node}@{self.address(node, 'CONTROLLER')}:{ids[self.disks(node)[0]]}" for node in CONTROLLERS)
        first, *others = CONTROLLERS
        run(*java(self.jars, "256m", "WARN", "kafka.tools.StorageTool"), "format", "-t", cluster, "-c", self.file(first, "properties"),
            "--initial-controllers", voters, "--add-scram", f"{SCRAM}=[name={USER},password={USER}]")
        for node in others:
            shutil.copytree(self.disks(first)[0], self.disks(node)[0])
        for node in NODES:
            for disk in self.disks(node):
                disk.mkdir(parents=True, exist_ok=True)
                write_properties(disk / "meta.properties", {"version": 1, "cluster.id": cluster, "node.id": node, "directory.id": ids[disk]})

    def command(self, node: int) -> list[str]:
        return java(self.jars, "512m", "INFO", "kafka.Kafka", str(self.file(node, "properties")))

    def is_ready(self, node: int) -> bool:
        return b"Kafka Server started" in self.file(node, "log").read_bytes()

    def create_users(self) -> None:
        if self.trusted:
            users = [word for user in self.trusted for word in ("--allow-principal", f"User:{user}")]
            run(*java(self.jars, "256m", "WARN", "org.apache.kafka.tools.AclCommand"), "--bootstrap-server", self.addresses(),
                "--command-config", self.command_config(ADMIN), "--add", *users, "--operation", "All",
                "--topic", "*", "--group", "*", "--transactional-id", "*", "--cluster")
