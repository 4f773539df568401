"""The REST API applies the rules of a Kafka listener: TLS, logins, ACLs, quotas and the audit log."""

import base64
import functools
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from deployment import SECURED, WAIT, Run
from error_cases import check
from rest_client import AVRO, JSON, V3, Api, Response, curl, same
from support.certificates import make_authority, make_certificate

#: Bytes per second.
QUOTA = 20_000
RECORD_BYTES = 45_000
#: Seconds. A client may use this much of its quota at once.
QUOTA_WINDOW = 5


def audit_lines(file: Path, **fields: object) -> list[Any]:
    lines = [json.loads(line) for line in file.read_text().splitlines(keepends=True) if line.startswith("{") and line.endswith("\n")]
    return [line for line in lines if fields.items() <= line.items()]


def logins(run: Run) -> None:
    """A new password and a removed ACL take effect on an open connection, and the audit log names the user."""
    brokers = run.cluster({**SECURED, "ottla.audit.log": "stderr"})
    topic, private = brokers.create("orders"), brokers.create("private")
    ann = brokers.add_user("ann", topic).keep_alive()
    ann.produce(topic, 1).json()
    for login in (None, "ann:wrong", "nobody:ann-secret"):
        refused = ann.as_user(login).produce(topic, 2)
        same((refused.status, refused.headers["WWW-Authenticate"].split()[0]), (401, "Basic"), f"the login {login}")
    foreign_subject = {"value": {"type": "AVRO", "schema": '"int"', "subject": f"{private}-value", "data": 1}}
    check({"produce": (ann.produce(private, 1), 40301, [private]), "fetch": (ann.fetch(private, 0), 40301, [private]),
           "metadata": (ann.get(f"/topics/{private}"), 40301, [private]), "a topic that does not exist": (ann.get("/topics/missing"), 40301, []),
           "another topic's subject": (ann.produce_v3(topic, foreign_subject), 40301, [])})
    same(ann.get("/topics").json(), [topic], "the topics that the user may see")
    ann.post(f"/topics/{topic}", {"value_schema": '"int"', "records": [{"value": 1}]}, AVRO).json()

    brokers.ottla("user", "set", "ann", stdin="changed:pässword\n")
    WAIT.until_equal("the old password to fail", lambda: ann.fetch(topic, 0).status, 401)
    ann = ann.as_user("ann:changed:pässword")
    same(len(ann.fetch(topic, 0).json()), 2, "records")
    brokers.ottla("acl", "revoke", "ann", "write", topic)
    WAIT.until_equal("writes to be denied", lambda: ann.produce(topic, 3).status, 403)
    ann.fetch(topic, 0).json()
    brokers.ottla("acl", "revoke", "ann", "read", topic)
    WAIT.until_equal("reads to be denied", lambda: ann.fetch(topic, 0).status, 403)

    def audited(**fields: object) -> bool:
        return any(audit_lines(node.log, **fields) for node in brokers.nodes.values())

    for operation in ("WRITE", "READ"):
        for allowed in (True, False):
            fields = {"event": "access", "principal": "User:ann", "host": "127.0.0.1", "name": topic, "operation": operation, "allowed": allowed}
            WAIT.until(f"the audit line {fields}", functools.partial(audited, **fields))
    WAIT.until("the audit line of a failed login", lambda: audited(event="login", allowed=False))
    assert not any("ann-secret" in node.log.read_text() for node in brokers.nodes.values()), "a log has a password"


def tls(run: Run) -> None:
    """curl produces and fetches over TLS, with a password or a client certificate."""
    authority = make_authority(run.folder)
    server, client = (make_certificate(run.folder, name, ["127.0.0.1"], authority) for name in ("broker", "ann"))
    stores = {"ssl.keystore.type": "PEM", "ssl.keystore.location": server.key_store, "ssl.truststore.type": "PEM",
              "ssl.truststore.location": authority.certificate, "listener.name.rest.ssl.client.auth": "requested"}
    brokers = run.broker({**SECURED, **stores, "ottla.rest.listener": "https://127.0.0.1:0"})
    brokers.ottla("topic", "create", "orders:1")
    url = brokers.api().url
    assert url.startswith("https://"), url
    produce = ["--cacert", authority.certificate, f"{url}/topics/orders", "-H", f"Content-Type: {JSON}", "-d", '{"records":[{"value":1}]}']
    certificate = ["--cert", client.certificate, "--key", client.key]
    same([curl(*produce, *login)[0] for login in ([], ["-u", "admin:wrong"], certificate, ["-u", "admin:admin-secret"])], [401, 401, 403, 200], "statuses")
    brokers.ottla("acl", "grant", "User:CN=ann", "--consume", "orders")
    status, body = curl("--cacert", authority.certificate, *certificate, f"{url}/topics/orders/partitions/0/records?offset=0", "-H", f"Accept: {JSON}")
    same((status, [record["value"] for record in json.loads(body)]), (200, [1]), "the fetch")


def web_pages(run: Run) -> None:
    """Requests with a foreign `Origin` or `Host` are refused, unless the host is allowed."""
    brokers = run.broker({"ottla.rest.allowed.hosts": "proxy.example"})
    api, topic, body = brokers.api(), brokers.create("orders"), {"records": [{"value": 1}]}
    for headers in ({"Origin": "https://other.example"}, {"Origin": "null"}, {"Origin": "http://localhost:3000"}, {"Host": "other.example"}):
        preflight = api.request("OPTIONS", f"/topics/{topic}", headers={**headers, "Access-Control-Request-Method": "POST"})
        for response in (api.post(f"/topics/{topic}", body, headers=headers), api.get("/topics", headers), preflight):
            assert "ottla.rest.allowed.hosts" in response.json(403)["message"], response
            assert "Access-Control-Allow-Origin" not in response.headers, response.headers
    same(api.offsets(topic), (0, 0), "offsets")
    api.post(f"/topics/{topic}", body, headers={"Host": "proxy.example", "Origin": "https://proxy.example"}).json()


def exceed_quota(request: Callable[[], Response], other: Api, topic: str) -> None:
    """Moves twice a window's bytes, and ignores `Retry-After`. A slower machine only raises the allowance."""
    began, moved, refusals = time.monotonic(), 0, 0
    for _ in WAIT.attempts():
        response = request()
        if response.status == 200:
            moved += RECORD_BYTES
        else:
            assert "quota" in response.json(429)["message"] and int(response.headers["Retry-After"]) >= 1, response
            refusals += 1
            other.produce(topic, "x" * RECORD_BYTES).json()
            other.fetch(topic, 0, max_bytes=1).json()
        allowance = QUOTA * (time.monotonic() - began + QUOTA_WINDOW) + RECORD_BYTES
        assert moved <= allowance, f"{moved} bytes passed, and the quota allows {allowance:.0f}"
        if refusals and response.status == 200 and moved >= 2 * QUOTA * QUOTA_WINDOW:
            return
    raise AssertionError(f"{moved} bytes passed, with {refusals} refusals")


def quotas(run: Run) -> None:
    """A user with a new connection for each request stays within the quotas, and another user is not throttled."""
    brokers = run.cluster({**SECURED, "quota.window.num": QUOTA_WINDOW})
    topic, value = brokers.create("orders"), "x" * RECORD_BYTES
    writer, reader, other = (brokers.add_user(name, topic) for name in ("writer", "reader", "other"))
    other.produce(topic, value).json()
    brokers.ottla("quota", "set", "--user", "writer", f"produce={QUOTA}")
    brokers.ottla("quota", "set", "--user", "reader", f"consume={QUOTA}")
    # A broker that knows a later topic has applied the quotas.
    later = brokers.create("later")
    WAIT.until("the leader to apply the quotas", lambda: brokers.leaders(later, 1))
    exceed_quota(lambda: writer.produce(topic, value), other, topic)
    exceed_quota(lambda: reader.fetch(topic, 0, max_bytes=1), other, topic)


def console_quota(run: Run) -> None:
    """A user with a new console session for each record stays within the produce quota."""
    brokers = run.broker({**SECURED, "ottla.console": "on", "quota.window.num": QUOTA_WINDOW})
    topic, console = brokers.create("orders"), brokers.http()
    brokers.add_user("ann", topic)
    brokers.ottla("quota", "set", "--user", "ann", f"produce={QUOTA}")
    sessions = [sign_in(console, "ann") for _ in range(5)]
    began = time.monotonic()
    for earlier, cookie in enumerate(sessions):
        console.post("/console/api/change/produce", {"topic": topic, "value": "x" * RECORD_BYTES}, V3, {"Cookie": cookie, "Origin": console.url}).json()
        allowance = QUOTA * (time.monotonic() - began + QUOTA_WINDOW)
        assert earlier * RECORD_BYTES <= allowance, f"a record passed after {earlier * RECORD_BYTES} bytes, and the quota allows {allowance:.0f}"


def sign_in(console: Api, user: str) -> str:
    """The cookie of a new session."""
    response = console.post("/console/api/sign-in", {"name": user, "secret": f"{user}-secret"}, V3, {"Origin": console.url})
    response.json()
    return response.headers["Set-Cookie"].split(";")[0]


def request_quota(run: Run) -> None:
    """A user who exceeds the quota on request time is refused, and another user is not."""
    brokers = run.cluster(SECURED)
    topic = brokers.create("orders")
    busy, other = (brokers.add_user(name, topic) for name in ("busy", "other"))
    brokers.ottla("quota", "set", "--user", "busy", "requests=0.001")
    WAIT.until_equal("the user to be throttled", lambda: busy.produce(topic, 1).status, 429)
    other.produce(topic, 1).json()


def bearer_tokens(run: Run) -> None:
    """An OAuth token has its subject's ACLs, and an expired or foreign one is refused."""
    key, foreign_key = (rsa.generate_private_key(65537, 2048) for _ in range(2))
    jwks = run.folder / "jwks.json"
    public_key = {"kty": "RSA", "kid": "1", "alg": "RS256", "e": "AQAB", "n": base64url(key.public_key().public_numbers().n.to_bytes(256))}
    jwks.write_text(json.dumps({"keys": [public_key]}))
    oauth = {"jwks.endpoint.url": jwks.as_uri(), "expected.audience": "kafka", "expected.issuer": "issuer"}
    brokers = run.cluster({**SECURED, "sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER", **{f"sasl.oauthbearer.{name}": oauth[name] for name in oauth}})
    topic = brokers.create("orders")
    brokers.add_user("ann", topic)

    def status(signer: rsa.RSAPrivateKey = key, **changes: object) -> int:
        claims = {"sub": "ann", "aud": "kafka", "iss": "issuer", "iat": int(time.time()) - 7200, "exp": int(time.time()) + 3600, **changes}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        token = f"{signed}.{base64url(signer.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
        return brokers.api().as_user(None).post(f"/topics/{topic}", {"records": [{"value": 1}]}, headers={"Authorization": f"Bearer {token}"}).status

    WAIT.until_equal("the token to be accepted", status, 200)
    same(status(sub="bob"), 403, "a subject without ACLs")
    same([status(exp=int(time.time()) - 3600), status(aud="other"), status(foreign_key)], [401] * 3, "invalid tokens")
    same(brokers.values(topic), [b"1"], "the stored values")


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
