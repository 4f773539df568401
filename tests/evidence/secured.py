"""A broker of either kind whose clients need TLS, a password and rights.

Owns its certificate, its user and its settings, the same for a real Kafka and for ours. Never touches a process it did not start.
"""
import subprocess
from pathlib import Path

from kit import Kafka
from support.broker import Ottla
from support.ports import reserve_port

USER, PASSWORD, MECHANISM = "judge", "s3cret", "SCRAM-SHA-512"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"


class Secured:
    """`secure` is for clients that are `USER`; whoever comes by `plain` is a super user."""

    def __init__(self, binary, folder, kit=None, settings=None):
        self.binary, folder = binary, Path(folder)
        folder.mkdir(parents=True, exist_ok=True)
        self.run("cert", "dev", "--dir", folder / "certs")
        self.ca, self.password = folder / "certs" / "ca.pem", folder / "password"
        self.password.write_text(f"{PASSWORD}\n")
        plain, secure, controller = reserve_port(), reserve_port(), reserve_port()
        self.plain, self.secure = f"127.0.0.1:{plain}", f"127.0.0.1:{secure}"
        listeners = f"PLAINTEXT://{self.plain},SECURE://{self.secure}"
        own = {
            "listeners": listeners, "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": folder / "certs" / "broker.pem",
            "sasl.enabled.mechanisms": MECHANISM, f"listener.name.secure.{MECHANISM.lower()}.sasl.jaas.config": f"{SCRAM};",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
            "allow.everyone.if.no.acl.found": "true",
        } | (settings or {})
        if kit:
            own |= {"listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}"}
            words = [word for key, value in own.items() for word in ("--set", f"{key}={value}")]
            self.broker = Kafka(kit, folder / "kafka", "--port", plain, *words)
        else:
            self.broker = Ottla(binary, folder / "ottla", own, plain)

    def run(self, *words):
        subprocess.run([str(word) for word in (self.binary, *words)], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def __enter__(self):
        self.broker.__enter__()
        self.pid = self.broker.pid
        self.run("user", "set", USER, "-b", self.plain, "--password-file", self.password)
        return self

    def restart(self):
        """Only for Ottla."""
        self.broker.restart()
        self.pid = self.broker.pid

    def __exit__(self, *of):
        self.broker.__exit__(*of)

    def options(self):
        """For the kit's engines."""
        return ["--bootstrap", self.secure, "--ca", self.ca, "--sasl", f"{MECHANISM}:{USER}:{PASSWORD}", "--grant", self.plain]

    def of_java(self):
        """Settings of a Java client."""
        return {
            "bootstrap.servers": self.secure, "security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca,
            "sasl.mechanism": MECHANISM, "sasl.jaas.config": f'{SCRAM} username="{USER}" password="{PASSWORD}";',
        }
