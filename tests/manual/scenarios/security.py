"""TLS, logins, ACLs and quotas."""
import base64
import json
import re
import runpy
import time
from pathlib import Path

import fixtures as f
from machines import Machine, add_host, eventually
from pages import ROOT, settings
from scenario import Page, scenario
from syntax import is_complete

SASL = "authentication#Authentication (SASL)"
USERS = "authentication#Create a user"
ACLS = "authorization#Authorization (ACLs)"
AS_ANN = "-X sasl.username=ann -X sasl.password=ann-secret"
#: The exit codes of a refused login or request.
REFUSED = (1, 3, 4)


def sasl_broker(page: Page, *more: str) -> Machine:
    node = page.node
    page.inline("cert dev", SASL)
    node.configure(page.properties(SASL), *more)
    node.configure(page.properties(SASL, 1), file="admin.properties")
    node.serve(page.span("serve", SASL))
    page.paste(SASL)
    return node


@scenario("tls")
def tls(page: Page) -> None:
    page.inline("cert dev$")
    page.inline("cert dev --client")
    node = f.single(page, page.properties("Encryption (TLS"))
    page.paste("Encryption (TLS")
    node.run("mv certs/broker.pem whole.pem; openssl x509 -in whole.pem -out certs/broker.pem")
    page.block("Renew").through("config check", 3)
    node.run("mv whole.pem certs/broker.pem")
    page.paste("Renew")
    node.restart(page.properties("Require client"), f.AUTHORIZER, "super.users=User:ann")
    page.block("Encryption (TLS").through("doctor", *REFUSED)
    page.inline("doctor", "Require client")
    node.run("ottla topic create hello --command-config certs/client.properties", *REFUSED)
    node.run("ottla topic create hello --command-config certs/ann.properties")


def change_acls(page: Page, verb: str) -> list[int]:
    """Runs each `ottla acl VERB` of the table, and returns by how much it changed the number of ACLs."""
    changes = []
    for command in page.section(ACLS, "inline"):
        if command.text.startswith(f"ottla acl {verb}") and is_complete(command.text):
            before = len(page.node.items("acl list"))
            page.node.run(page.use(command))
            changes.append(len(page.node.items("acl list")) - before)
    return changes


@scenario("authorization")
def acls_and_audit_log(page: Page) -> None:
    node = sasl_broker(page)
    page.paste(USERS)
    node.restart(page.properties(ACLS), "ottla.audit.log=file:/var/log/ottla/audit.jsonl")
    f.create_orders(node)
    node.run(f"ottla consume orders --exit-at-end {AS_ANN}", *REFUSED)
    page.paste(ACLS)
    node.run(f"echo 150 | ottla produce orders {AS_ANN}")
    assert f.orders(node, f"--group app --offset start {AS_ANN}") == [*f.ORDERS, 150]
    assert all(change > 0 for change in change_acls(page, "grant"))
    for allowed in ("ann read team-a", "ann write txn:app-1", "bob read news"):
        node.run(f"ottla acl check {allowed}")
    node.run("ottla acl check ann read team-payroll", 3)
    assert "User:ann" in page.inline("ottla kafka-acls")
    assert all(change < 0 for change in change_acls(page, "revoke"))
    for denied in ("ann write orders", "ann read group:app"):
        node.run(f"ottla acl check {denied}", 3)

    node.run("ottla topic delete orders --yes")
    eventually(lambda: '"User:admin"' in page.paste("Find who deleted"))


@scenario("quotas")
def limits(page: Page) -> None:
    node = sasl_broker(page)
    block = page.block("Quotas")
    block.through("resolve")
    assert sorted(node.column("quota list", "limit")) == [1 << 20, 5 << 20, 10 << 20, 50 << 20]
    block.finish()
    assert "ann" not in node.column("quota list", "user")
    page.paste("Limit connections")
    f.expect_config(node, "broker 1", "max.connections.per.ip", 100)


@scenario("authentication")
def users(page: Page) -> None:
    node = sasl_broker(page)
    node.run(f"ottla topic list {AS_ANN}", *REFUSED)
    page.paste(USERS)
    assert node.column("user list", "user") == ["ann"]
    page.inline("user delete ann")
    node.run(f"ottla topic list {AS_ANN}", *REFUSED)


@scenario("authentication")
def password_rotation(page: Page) -> None:
    node = sasl_broker(page, page.properties(ACLS))
    f.create_orders(node)
    page.paste(USERS)
    page.paste(ACLS)
    page.paste("Rotate a password")
    as_ann2 = "-X sasl.username=ann2 -X sasl.password=new-secret"
    assert f.orders(node, f"--group app --offset start {AS_ANN}") == f.ORDERS
    node.run("echo other-secret | ottla user set ann")
    node.run(f"ottla topic list {AS_ANN}", *REFUSED)
    node.run(f"echo 150 | ottla produce orders {as_ann2}")
    assert f.orders(node, f"--group app {as_ann2}") == [150]
    assert node.column("quota list", "user") == ["ann2", "ann2"]


@scenario("authentication")
def scram_migration(page: Page) -> None:
    node = sasl_broker(page, "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512")
    old, new = (f"ottla topic list {AS_ANN} -X sasl.mechanism=SCRAM-SHA-{bits}" for bits in (256, 512))
    node.run("echo ann-secret | ottla user set ann --mechanism scram-sha-256")
    node.run(new, *REFUSED)
    page.inline("user set", "Migrate from SCRAM")
    node.run(old)
    page.paste("Migrate from SCRAM")
    node.run(old, *REFUSED)
    node.restart("sasl.enabled.mechanisms=SCRAM-SHA-512")
    node.run(new)


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def identity_provider(page: Page) -> str:
    """Serves signing keys at https://login.example, which the broker then trusts, and returns a token."""
    provider = page.machine("login.example")
    provider.run("ottla cert dev --host login.example; mkdir realm; openssl genrsa -out key.pem 2048")
    page.node.run(f"mount --bind {provider.home}/certs/ca.pem /etc/ssl/certs/ca-certificates.crt")
    modulus = bytes.fromhex(provider.run("openssl rsa -in key.pem -noout -modulus").partition("=")[2])
    key = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "1", "n": base64url(modulus), "e": "AQAB"}
    (provider.home / "realm/jwks.json").write_text(json.dumps({"keys": [key]}))
    issuer = "https://login.example/realm"
    endpoints = {"authorization_endpoint": f"{issuer}/auth", "token_endpoint": f"{issuer}/token", "jwks_uri": f"{issuer}/jwks.json"}
    (provider.home / "realm/.well-known").mkdir()
    (provider.home / "realm/.well-known/openid-configuration").write_text(json.dumps({"issuer": issuer, **endpoints}))
    provider.spawn("openssl s_server -WWW -accept 443 -cert certs/broker.pem").runs_until(lambda: ":443" in provider.run("ss -Hltn"))
    claims = {"sub": "ann", "groups": ["payments", "contractors"],
              "aud": "kafka", "iss": issuer, "iat": int(time.time()), "exp": int(time.time()) + 3600}
    signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    provider.run(f"printf %s {signed} | openssl dgst -sha256 -sign key.pem -out signature")
    return f"{signed}.{base64url((provider.home / 'signature').read_bytes())}"


@scenario("authentication")
def other_logins(page: Page) -> None:
    node = sasl_broker(page, page.properties("SASL/PLAIN"), page.properties("Delegation tokens"))
    page.inline("doctor", "SASL/PLAIN")
    [(token, hmac)] = re.findall(r"(?m)^(\S{22})\s+(\S{88})\s", page.paste("Delegation tokens"))
    login = page.properties("Delegation tokens", 1).replace('"ID"', f'"{token}"').replace('"HMAC"', f'"{hmac}"')
    node.configure(page.properties(SASL, 1), login, file="token.properties")
    node.run("kafka-topics --bootstrap-server localhost:9093 --command-config token.properties --list")

    node.env["TOKEN"] = identity_provider(page)
    node.restart(page.properties("OAuth"))
    page.inline("doctor", "OAuth")


@scenario("console")
def single_sign_on(page: Page) -> None:
    """The step `console` has the rest of the sign-in, in a browser."""
    identity_provider(page)
    node = sasl_broker(page, page.properties("authentication#OAuth"), page.properties("Single sign-on"), "ottla.http.listener=127.0.0.1:9644")
    headers = "-H 'Host: kafka.example' -H 'Origin: https://kafka.example' -H 'Content-Type: application/json'"
    body = json.dumps({"return_to": "https://kafka.example/ottla/console/"})
    url = json.loads(node.run(f"curl -sS {headers} -d '{body}' http://127.0.0.1:9644/console/api/sso-start"))["url"]
    assert url.startswith("https://login.example/realm/auth?") and "client_id=ottla-console&" in url, url
    assert "redirect_uri=https%3A%2F%2Fkafka.example%2Fottla%2Fconsole%2F&" in url, url


@scenario("authentication")
def kerberos(page: Page) -> None:
    node = sasl_broker(page)
    realm = runpy.run_path(str(ROOT / "tests/compat/kdc.py"))["Realm"](node.home)
    realm.add("kafka/localhost")
    realm.add("ann")
    node.env |= realm.environment
    node.spawn("/usr/sbin/krb5kdc -n").runs_until(lambda: f":{realm.port}" in node.run("ss -Hltn"))
    node.restart(page.properties("Kerberos"))
    node.configure(page.properties("Kerberos", 1), file="kerberos.properties")
    assert "kinit" in node.run("ottla topic list --command-config kerberos.properties 2>&1", *REFUSED)
    assert "GSSAPI" in page.paste("Kerberos")


@scenario("authorization")
def groups_of_users(page: Page) -> None:
    node = sasl_broker(page, page.properties(ACLS))
    f.create_orders(node)
    for command in ("acl grant Group:others read orders", "doctor"):
        assert "ottla.oauth.groups.claim" in node.run(f"ottla {command} 2>&1")
    produce = f"echo 150 | ottla produce orders -X sasl.mechanism=OAUTHBEARER -X sasl.password={identity_provider(page)}"
    node.restart(page.properties("authentication#OAuth"), page.properties("ACLs for groups"))
    block = page.block("ACLs for groups")
    block.through("Group:payments")
    node.run(produce)
    assert "allow Group:payments" in block.through("acl check")
    node.run(produce, *REFUSED)


@scenario("security")
def config_providers(page: Page) -> None:
    node = sasl_broker(page)
    node.run("export KEYSTORE_PASSWORD=store-secret; mkdir /run/secrets; printf token-secret > /run/secrets/token-key")
    node.run("openssl pkcs12 -export -in certs/broker.pem -out broker.p12 -passout env:KEYSTORE_PASSWORD")
    node.restart(page.properties("Secrets outside"), "ssl.keystore.type=PKCS12", "ssl.keystore.location=broker.p12")
    node.run("ottla topic list")


@scenario("authorization")
def monitoring_account(page: Page) -> None:
    node = sasl_broker(page, page.properties(ACLS))
    f.create_orders(node)
    f.create_group(node)
    node.run("echo secret | ottla user set monitor; echo 1 | ottla produce orders --transactional-id import")
    page.paste("A monitoring account")
    login = "-X sasl.username=monitor -X sasl.password=secret"
    for command in ("topic describe orders", "group describe app", "config list --group app", "txn describe import", "cluster health", "quota list"):
        node.run(f"ottla {command} {login}")
    node.run(f"ottla consume orders --exit-at-end {login}", 1)


@scenario("security")
def new_cluster(page: Page) -> None:
    heading, node = "Secure a new three-node", page.node
    nodes = [node, page.machine("node2"), page.machine("node3")]
    page.paste(heading)
    for number, one in enumerate(nodes, 1):
        one.run(f"test -d certs || (mkdir certs && cp {node.home}/certs/broker.pem {node.home}/certs/ca.pem certs)")
        one.configure(f.for_node(page.properties(heading), number))
        assert "warning" not in one.run("ottla config check server.properties 2>&1")
        one.start(page.span("serve", heading))
    for one in nodes:
        one.wait_until_ready()
    node.configure(page.properties(SASL, 1), "bootstrap.servers=node1:9092", file="admin.properties")
    node.run("export OTTLA_COMMAND_CONFIG=$PWD/admin.properties")
    f.wait_for_brokers(node, 3)
    eventually(lambda: "node3:9092" in page.inline("doctor", heading))
    f.create_orders(node, "--replicas 3")
    assert f.orders(node) == f.ORDERS


@scenario("security")
def running_cluster(page: Page) -> None:
    nodes, node = f.configure_nodes(page), page.node
    Path("/etc/ottla/cluster.secret").unlink()
    node.run("ottla cert dev --host node1 --host node2 --host node3")
    for one in nodes:
        one.run(f"sed -i /secret/d server.properties; test -d certs || cp -a {node.home}/certs .")
    f.start_all(nodes)
    f.create_orders(node)
    page.inline("cluster secret /etc")
    logins = re.findall(r"(?m)^(?:ssl\.keystore|sasl|listener\.name)\..*", page.properties(SASL))
    for number, one in enumerate(nodes, 1):
        one.run(f"ottla broker may-stop {number} --wait")
        one.restart(f.for_node(page.properties("Enable TLS and SASL"), number), page.properties("Inter-broker"), *logins)
    node.configure(page.properties(SASL, 1), file="admin.properties")
    eventually(lambda: "node3:9094" in page.inline("doctor", "Enable TLS and SASL"))
    login = "-b node1:9094 --command-config admin.properties"
    for number, one in enumerate(nodes, 1):
        node.run(f"ottla broker may-stop {number} --wait {login}")
        one.run("sed -i 's|PLAINTEXT://[^,]*,||; /secret.required/d' server.properties")
        one.restart("security.inter.broker.protocol=SASL_SSL")
    eventually(lambda: f.orders(node, login), f.ORDERS)


@scenario("schemas")
def registry_with_logins(page: Page) -> None:
    add_host(page.node.address, "broker-1", "broker-2")
    page.node.run("ottla cert dev --host broker-1 --host broker-2")
    node = sasl_broker(page, page.properties("Enable it on a server"))
    node.run("echo PASSWORD | ottla user set ann")
    # Confluent's Java serializers are not on Maven Central, so curl takes their settings.
    client = settings(page.properties("Connect serializers"))
    assert client["basic.auth.credentials.source"] == "USER_INFO"
    curl = "curl -fsS --cacert certs/ca.pem " + " ".join(f"{url}/subjects" for url in client["schema.registry.url"].split(","))
    eventually(lambda: node.run(f"{curl} -u {client['basic.auth.user.info']}").count("[]"), 2)
    node.run(curl, 22)
