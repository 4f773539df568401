"""ACLs for the groups in an OAuth token, on every port of three brokers."""
import base64
import json
import socket
import subprocess
import time
import urllib.error
import urllib.request
from struct import pack

from confluent_kafka import KafkaException, Producer
from fixture import AUTHORIZER, TIMEOUT, case, command, until
from kerberos import LISTENER, frame, send

CLIENT = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}
TOPIC_AUTHORIZATION_FAILED, DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 29, 64


def base64url(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def sign(run, user, groups):
    claims = {"sub": user, "iat": int(time.time()), "exp": int(time.time()) + 3600, "groups": groups}
    text = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", run.folder / "key.pem"], input=text.encode())
    return f"{text}.{base64url(signature)}"


def start(run):
    key, keys, secret = (run.folder / name for name in ("key.pem", "jwks.json", "secret"))
    command("openssl", "genrsa", "-out", key, 2048)
    modulus = bytes.fromhex(command("openssl", "rsa", "-in", key, "-noout", "-modulus").partition("=")[2])
    keys.write_text(json.dumps({"keys": [{"kty": "RSA", "n": base64url(modulus), "e": "AQAB"}]}))
    command(run.binary, "cluster", "secret", secret)
    (run.folder / "tables").mkdir()
    run.login = CLIENT | {"sasl.password": sign(run, "root", "admins")}
    return run.cluster(LISTENER | AUTHORIZER | {
        "sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": f"file://{keys}", "ottla.oauth.groups.claim": "/groups",
        "super.users": "Group:admins", "ottla.cluster.secret.file": secret, "delegation.token.secret.key": "key",
        "ottla.audit.log": "stderr", "ottla.console": "on", "ottla.iceberg.store": f"file://{run.folder}/tables",
        **{f"ottla.{port}.listener": "127.0.0.1:0" for port in ("http", "schema.registry", "iceberg.catalog")}})


class Connection(socket.socket):
    """Raw requests, because no client library lets a test choose the broker or the moment of re-authentication."""

    def call(self, key, version, body):
        send(self, pack(">hhih", key, version, 0, -1) + body)
        return frame(self)[4:]

    def log_in(self, token):
        self.call(17, 1, pack(">h", 11) + b"OAUTHBEARER")
        message = f"n,,\1auth=Bearer {token}\1\1".encode()
        return b"invalid_token" not in self.call(36, 1, pack(">i", len(message)) + message)

    def create(self, topic):
        response = self.call(19, 2, pack(">ih", 1, len(topic)) + topic.encode() + pack(">ihiii?", 1, 3, 0, 0, 60_000, False))
        return int.from_bytes(response[10 + len(topic):][:2], "big")

    def sees(self, topic):
        return topic.encode() in self.call(3, 1, pack(">i", -1))


def browser():
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())

    def request(url, body=None, token=None):
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {"Origin": url.partition("/console")[0]})
        try:
            with opener.open(urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers), timeout=TIMEOUT) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
    return request


def produce(run, token):
    errors = []
    producer = Producer(CLIENT | {"bootstrap.servers": run.bootstrap, "oauth_cb": lambda _: (token, time.time() + 3600), "log_level": 0})
    try:
        producer.produce("orders", b'{"a": 1}', on_delivery=lambda error, _: errors.append(error.code() if error else 0))
    except KafkaException as refused:
        # The topic's error is raised at once if the Metadata response came first.
        errors.append(refused.args[0].code())
    producer.flush(TIMEOUT)
    return errors


def check_broker(run, node, allowed, denied):
    connection, topic, http = run.enter_context(Connection()), f"orders-{node.port}", browser()
    connection.connect(("127.0.0.1", node.port))
    assert connection.log_in(allowed)
    until("the ACLs", lambda: connection.sees("orders"))
    assert connection.create(topic) == 0
    assert connection.call(38, 1, pack(">iq", 0, -1))[:2] == pack(">h", DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
    for token in (denied, sign(run, "ann", [])):
        assert connection.log_in(token)
        assert not connection.sees("orders")
        assert connection.create(f"{topic}-b") == TOPIC_AUTHORIZATION_FAILED
    assert not connection.log_in(sign(run, "ann", ["/eng/pay", {"name": "contractors"}]))

    register = f"{node.ready_line['schema_registry']}/subjects/{topic}-value/versions"
    assert [http(register, {"schema": '"int"'}, token)[0] for token in (allowed, denied)] == [200, 403]
    table = f"{node.ready_line['iceberg_catalog']}/v1/namespaces/kafka/tables/orders"
    until("the table", lambda: http(table, token=allowed)[0] == 200)
    assert http(table, token=denied)[0] in (403, 404)
    for token in (allowed, denied):
        http = browser()
        assert http(f"{node.ready_line['http']}/console/api/sign-in", {"name": "", "secret": token})[0] == 200
        status, topics = http(f"{node.ready_line['http']}/console/api/topics", {})
        assert (status, '"orders"' in topics) == (200, token == allowed), topics


@case(quick=True)
def every_port(run):
    cluster = start(run)
    run.cli("topic", "create", "orders", "--config", "ottla.iceberg.mode=json", "--config", "ottla.iceberg.lag.ms=1000")
    run.cli("acl", "grant", "Group:contractors", "all", "orders*", "--deny")
    run.cli("acl", "grant", "Group:/eng/pay", "all", "orders*")
    allowed, denied = sign(run, "ann", ["/eng/pay"]), sign(run, "ann", ["/eng/pay", "contractors"])
    until("the ACLs", lambda: produce(run, allowed) == [0])
    assert produce(run, denied) == [TOPIC_AUTHORIZATION_FAILED]
    for node in cluster.nodes.values():
        check_broker(run, node, allowed, denied)
    assert "deny Group:contractors" in run.cli("acl", "check", "ann", "write", "orders", "--member-of", "contractors", fails=True)
    until("the audit log", lambda: '"rule":"ACL","group":"contractors"' in run.logs())
