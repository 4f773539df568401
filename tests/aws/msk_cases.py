"""The CLI and a mirror against Apache Kafka, whose login has Amazon's signer check the token."""

import contextlib
import os
import subprocess
import time
from pathlib import Path
from unittest import mock

import programs
from checks import contains, same, until
from cluster_client import Client, numbered
from destination import Cli, identical
from fixture import Run
from iceberg_tools import CACHE
from mock_aws import EXTERNAL_ID, REGION, ROLE, STS_REGION, WEB_TOKEN, Handler, MockAws
from source import AUTHORIZER, SMALL, properties
from support.certificates import make_certificate
from support.ports import reserve_port
from support.tools import jars

import broker

HOST = f"b-1.test.a1b2c3.c2.kafka.{REGION}.amazonaws.com"
AMAZON, OAUTH_MODULE = "software.amazon.msk.auth.iam", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
ASSUME = f'awsRoleArn="{ROLE}" awsRoleExternalId="{EXTERNAL_ID}" awsStsRegion="{STS_REGION}" awsRoleSessionName="reader"'
#: The two client files of Amazon's library for Java.
OAUTH_FILE = {"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": f"{OAUTH_MODULE} required;",
              **{f"sasl.{kind}.callback.handler.class": f"{AMAZON}.IAMOAuthBearerLoginCallbackHandler" for kind in ("login", "client")}}


def iam_file(options: str = "") -> dict[str, str]:
    return {"security.protocol": "SASL_SSL", "sasl.mechanism": "AWS_MSK_IAM", "sasl.jaas.config": f"{AMAZON}.IAMLoginModule required {options};",
            "sasl.client.callback.handler.class": f"{AMAZON}.IAMClientCallbackHandler"}


def kafka_jars() -> Path:
    return jars(CACHE, "kafka")


def start_kafka(run: Run, aws: MockAws) -> tuple[Client, str]:
    """Returns a client of the plaintext listener, and the address of the IAM listener. Sessions there last two seconds."""
    (hosts := run.folder / "hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename} {HOST}\n")
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
    run.stack.callback(subprocess.run, ["umount", "/etc/hosts"], check=True)
    certificate, _, store = make_certificate(run.folder, "msk", [HOST, "localhost"])
    os.environ["SSL_CERT_FILE"] = str(certificate)
    plain, iam, controller = (reserve_port() for _ in range(3))
    kafka = broker.Kafka(CACHE, run.folder / "kafka", AUTHORIZER | SMALL | {
        "listeners": f"PLAINTEXT://127.0.0.1:{plain},IAM://127.0.0.1:{iam},CONTROLLER://127.0.0.1:{controller}",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:{plain},IAM://{HOST}:{iam}", "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,IAM:SASL_SSL", "allow.everyone.if.no.acl.found": "true",
        "ssl.keystore.type": "PEM", "ssl.keystore.location": store, "sasl.enabled.mechanisms": "OAUTHBEARER", "connections.max.reauth.ms": 2000,
        "listener.name.iam.oauthbearer.sasl.server.callback.handler.class": "IamValidator",
        "listener.name.iam.oauthbearer.sasl.jaas.config": f'{OAUTH_MODULE} required unsecuredLoginStringClaim_sub="kafka" url="{aws.url}/msk";'})
    kafka.port = plain
    kafka.command[kafka.command.index("-cp") + 1] += f":{programs.compile_java(Path(__file__).with_name('IamValidator.java'), 'kafka')}"
    run.stack.callback(kafka.kill)
    kafka.start()
    return Client(f"127.0.0.1:{plain}"), f"{HOST}:{iam}"


def commands(run: Run, aws: MockAws, address: str) -> None:
    """Each source of credentials gives the identity that it gives a Java client, and a failure names its cause."""
    ann, bob, file = aws.issue("ann", is_temporary=False), aws.issue("bob"), run.folder / "client.properties"
    (profiles := run.folder / "profiles").write_text(ann.profile("default") + bob.profile("other"))
    (token := run.folder / "token").write_text(WEB_TOKEN)
    in_file = {"AWS_SHARED_CREDENTIALS_FILE": str(profiles)}

    def attempt(settings: dict[str, str], variables: dict[str, str], *words: str, server: str = address) -> subprocess.CompletedProcess[str]:
        file.write_text(properties(settings))
        aws.logins.clear()
        with mock.patch.dict(os.environ, variables):
            return Cli(run.binary, server, run.folder / "commands.log").attempt(*words or ("topic", "list"), "--command-config", file, output="table")

    for settings, variables, user in [
        (iam_file(), bob.variables() | in_file, "bob"), (OAUTH_FILE, ann.variables() | {"AWS_SESSION_TOKEN": ""}, "ann"), (iam_file(), in_file, "ann"),
        (iam_file(), in_file | {"AWS_PROFILE": "other"}, "bob"), (iam_file("awsProfileName=other"), in_file | ann.variables(), "bob"),
        (iam_file(), {}, "machine"), (iam_file(ASSUME), {}, "reader-of-machine"),
        (iam_file(f'{ASSUME} awsRoleAccessKeyId="{ann.id}" awsRoleSecretAccessKey="{ann.secret}"'), bob.variables(), "reader-of-ann"),
        (iam_file(), {"AWS_WEB_IDENTITY_TOKEN_FILE": str(token), "AWS_ROLE_ARN": ROLE}, "web-identity"),
        (iam_file(), {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{aws.url}/pod", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(token)}, "pod"),
        (iam_file(), aws.container_variables(), "container"),
    ]:
        done = attempt(settings, variables)
        same((done.returncode, done.stderr, [key.user for key in set(aws.logins)]), (0, "", [user]), "the exit code, warnings and keys")
    wrong, local = bob._replace(secret="wrong").variables(), address.replace(HOST, "localhost")
    same(attempt(iam_file(), {"AWS_REGION": REGION}, server=local).returncode, 0, "the exit code with a region from the environment")
    contains(attempt(iam_file(), wrong, "doctor").stderr, "kafka-cluster:Connect")
    for settings, variables, server, cause in [
        (iam_file(), wrong, address, "kafka-cluster:Connect"), (iam_file(), {}, local, "AWS_REGION"),
        (iam_file("awsProfileName=none"), in_file, address, "no key for the profile none"), (iam_file(), {"AWS_PROFILE": "none"}, address, "profile none"),
        (iam_file(f'awsRoleArn="{ROLE}"'), {}, address, "AccessDenied"), (iam_file(), {"AWS_EC2_METADATA_DISABLED": "true"}, address, "no credentials"),
        (iam_file(), aws.container_variables("wrong"), address, "403"), (iam_file(), {"AWS_WEB_IDENTITY_TOKEN_FILE": str(token)}, address, "AWS_ROLE_ARN"),
        (iam_file(), {"AWS_SHARED_CREDENTIALS_FILE": str(run.folder / "none")}, address, "profile default"),
        (iam_file() | {"security.protocol": "SASL_PLAINTEXT"}, {}, address, "needs TLS"),
    ]:
        done = attempt(settings, variables, server=server)
        assert done.returncode and cause in done.stderr and not aws.logins and bob.token not in done.stderr, (cause, done)


def mirror(run: Run, aws: MockAws, kafka: Client, address: str, topic: str) -> None:
    """The machine's key and the role's both expire while the mirror runs."""
    aws.lifetime, ottla = 5, run.ottla()
    ottla.connect(iam_file(ASSUME) | {"bootstrap.servers": address})
    # A caller of the API can only choose among the files that the operator has put into the directory.
    (run.folder / "outside.properties").write_text(ottla.client_file.read_text())
    for name in ("../outside", address):
        contains(str(ottla.cli("mirror", "create", name, codes=(1,))), "name is invalid")
    contains(str(ottla.cli("config", "set", "--broker", 0, f"ottla.mirror.config.dir={run.folder}", codes=(1,))), "Cannot update these configs dynamically")
    same(aws.logins, [], "the logins")
    ottla.mirror("create")
    identical(kafka, ottla, topic)
    expiry = max(key.expiry for key in list(aws.keys.values()) if key.expiry < time.time() + 60)
    until("a login after those keys have expired", lambda: aws.logins[-1].expiry > expiry + aws.lifetime)
    kafka.send(topic, numbered("after", 10))
    identical(kafka, ottla, topic)
    same({key.user for key in aws.logins}, {"reader-of-machine"}, "the users")
    for options in (["--dry-run"], []):
        contains(ottla.notes("promote", "--fence", *options, codes=(1,)), "kafka-cluster:WriteData")
    ottla.mirror("promote")
    shown = ottla.nodes[0].log.read_text() + (run.folder / "commands.log").read_text()
    same([key for key in list(aws.keys.values()) if key.secret in shown or (key.token or key.secret) in shown], [], "the keys in logs")


def msk(run: Run) -> None:
    """The CLI and a mirror log in with a Java client's file."""
    aws = run.stack.enter_context(contextlib.closing(MockAws(Handler)))
    run.stack.enter_context(mock.patch.dict(os.environ, AWS_EC2_METADATA_SERVICE_ENDPOINT=aws.url, AWS_ENDPOINT_URL_STS=f"{aws.url}/sts",
                                            AWS_SHARED_CREDENTIALS_FILE=os.devnull))
    kafka, address = start_kafka(run, aws)
    kafka.send(topic := kafka.create("orders", 2), numbered("before", 10))
    commands(run, aws, address)
    mirror(run, aws, kafka, address, topic)
