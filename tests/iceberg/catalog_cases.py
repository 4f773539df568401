"""Cases about catalogs: the built-in one with TLS, users and ACLs, and Apache Iceberg's REST server."""

import contextlib
import os
import subprocess
from collections.abc import Callable
from unittest import mock

import downloads
import duckdb
import gateway
import pyarrow
import requests
from checks import TIMEOUT, becomes, same, until
from cluster_client import Settings, numbered
from comparisons import matches_topic, wait_until_tidy
from deployment import SHORT_SNAPSHOTS, Cluster, Store
from fixture import Run
from iceberg_tools import HERE, duckdb_connection
from pyiceberg import exceptions
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.types import StringType
from readers import DuckDb, Filter, PyIceberg
from samples import encode_json
from source import AUTHORIZER
from support.tools import SHORT_LIVED


def is_refused(error: type[Exception] | tuple[type[Exception], ...], action: Callable[[], object]) -> bool:
    try:
        action()
    except error:
        return True
    return False


def secured(run: Run) -> None:
    """PyIceberg and DuckDB log in to the built-in catalog over TLS, and get only the tables whose topics they may read."""
    certificates = run.folder / "certificates"
    subprocess.run([run.binary, "cert", "dev", "--dir", certificates], check=True, capture_output=True)
    listeners, authority = "PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0", str(certificates / "ca.pem")
    cluster = Cluster(run, settings=AUTHORIZER | {
        "listeners": listeners, "advertised.listeners": listeners, "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
        "ssl.keystore.type": "PEM", "ssl.keystore.location": certificates / "broker.pem", "ottla.iceberg.catalog.listener": "https://127.0.0.1:0"})
    subprocess.run(cluster.cli.command("user", "set", "ann"), input=b"password\n", check=True, capture_output=True)
    cluster.cli("acl", "grant", "ann", "read", "topic:orders")
    for topic in ("orders", "salaries"):
        cluster.send(cluster.create_table(topic), numbered(topic, 5))
        cluster.wait_for_rows(topic, 5)
    # This variable overrides PyIceberg's own setting.
    run.stack.enter_context(mock.patch.dict(os.environ, REQUESTS_CA_BUNDLE=authority))
    url, denied = cluster.catalog_url(), (exceptions.ForbiddenError, exceptions.NoSuchTableError)

    def log_in(**login: object) -> RestCatalog:
        return RestCatalog("ottla", uri=url, **{"oauth2-server-uri": f"{url}/v1/oauth/tokens"}, **login)

    def count(password: str, table: str) -> int:
        connection = duckdb_connection()
        connection.execute(f"SET ca_cert_file = '{authority}'; SET enable_server_cert_verification = true")
        connection.execute(f"ATTACH '' AS ottla (TYPE iceberg, ENDPOINT '{url}', CLIENT_ID 'ann', CLIENT_SECRET '{password}')")
        return connection.execute(f"SELECT count(_kafka_value) FROM ottla.kafka.{table}").fetchone()[0]

    catalog = log_in(credential="ann:password")
    same(catalog.list_tables("kafka"), [("kafka", "orders")], "Ann's tables")
    same((catalog.load_table("kafka.orders").scan().to_arrow().num_rows, count("password", "orders")), (5, 5), "the rows")
    assert is_refused(denied, lambda: catalog.load_table("kafka.salaries"))
    assert is_refused(exceptions.UnauthorizedError, lambda: log_in().load_table("kafka.orders"))
    assert is_refused(exceptions.OAuthError, lambda: log_in(credential="ann:wrong"))
    assert is_refused((NotImplementedError, exceptions.RESTError), lambda: catalog.drop_table("kafka.orders"))
    assert is_refused(duckdb.Error, lambda: count("password", "salaries"))
    assert is_refused(duckdb.Error, lambda: count("wrong", "orders"))
    cluster.cli("acl", "revoke", "ann", "read", "topic:orders")
    until("the end of Ann's access", lambda: is_refused(denied, lambda: catalog.load_table("kafka.orders")))


def tokens(run: Run) -> None:
    """A token has no room for its password. With a secret it survives a restart, also for a user of the JAAS config."""
    listeners, password = "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0", os.urandom(200).hex()
    cluster = Cluster(run, settings={
        "listeners": listeners, "advertised.listeners": listeners, "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'x.PlainLoginModule required user_bob="{password}";',
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f'x.ScramLoginModule required user_eve="{password}";',
        "ottla.iceberg.catalog.token.secret": "s" * 32})
    subprocess.run(cluster.cli.command("user", "set", "ann"), input=password.encode(), check=True, capture_output=True)
    url, form = f"{cluster.catalog_url()}/v1/oauth/tokens", {"grant_type": "client_credentials"}
    issued = [requests.post(url, form, auth=(user, password), timeout=TIMEOUT).json()["access_token"] for user in ("ann", "bob", "eve")]
    assert max(map(len, issued)) < 100, "a token grows with its password"
    cluster.kill(0)
    cluster.revive(0)
    cluster.cli.bootstrap = cluster.nodes[0].bootstrap

    def statuses() -> list[int]:
        return [requests.get(f"{cluster.catalog_url()}/v1/config", headers={"Authorization": f"Bearer {one}"}, timeout=TIMEOUT).status_code for one in issued]

    same(statuses(), [200, 200, 200], "the responses after a restart")
    subprocess.run(cluster.cli.command("user", "set", "ann"), input=b"another", check=True, capture_output=True)
    becomes(statuses, [401, 200, 200], "the responses after Ann's new password")


def start_rest_server(run: Run, store: Store) -> str:
    """Returns the URL of Apache Iceberg's REST server."""
    java = ["java", SHORT_LIVED, "-XX:+UseSerialGC", "-cp", downloads.rest_server(), HERE / "RestServer.java"]
    port = until("the REST server", run.start("rest", [*java, run.folder / "catalog.db", store.uri]).lines, 2 * TIMEOUT)[0]
    return f"http://127.0.0.1:{port}"


def start_external(run: Run, login: Callable[[str], Settings], brokers: int = 1) -> tuple[Cluster, gateway.Gateway]:
    """The broker goes through the gateway, whose URL `login` gets. Readers go directly to the server."""
    store = Store(run)
    proxy = run.stack.enter_context(contextlib.closing(gateway.Gateway(start_rest_server(run, store))))
    rest = {"uri": proxy.url, "warehouse": gateway.WAREHOUSE, **login(proxy.url)}
    cluster = Cluster(run, store, SHORT_SNAPSHOTS | {f"ottla.iceberg.rest.{key}": value for key, value in rest.items()}, brokers)
    cluster.external_catalog = proxy.target
    return cluster, proxy


def external_token(run: Run) -> None:
    """Apache Iceberg's REST server with a bearer token: a refused token, lost responses to commits, and a recreated topic."""
    token = "token-of-the-broker"
    cluster, proxy = start_external(run, lambda _: {"token": token})
    topic = cluster.create_table("orders", partitions=2)
    cluster.send(topic, numbered("first", 10))
    until("a problem that names the setting", lambda: "ottla.iceberg.rest" in str(cluster.describe(topic)["problems"]))
    assert token not in f"{cluster.describe(topic)}{cluster.nodes[0].log.read_text()}", "the token is shown"
    proxy.tokens.add(token)
    for count, fault in ((20, None), (30, 504), (40, 409)):
        cluster.wait_for_rows(topic, count - 10)
        # Otherwise the fault could hit a merge.
        wait_until_tidy(cluster, topic)
        proxy.faults.append(fault)
        cluster.send(topic, numbered(f"fault-{fault}", 10), 1)
        becomes(lambda: proxy.faults, [], "the fault")
    wait_until_tidy(cluster, topic)
    before = matches_topic(cluster, topic, 40)
    cluster.delete(topic)
    cluster.send(cluster.create_table(topic), numbered("recreated", 3))
    matches_topic(cluster, topic, 3)
    (former,) = {name for _, name in cluster.catalog().list_tables("kafka")} - {topic}
    same(PyIceberg(cluster).rows(former), before, "the table of the deleted topic")
    foreign = cluster.catalog().create_table("kafka.taken", pyarrow.schema({"id": pyarrow.int64()}))
    cluster.create_table("taken")
    until("a problem that names the fix", lambda: "ottla.iceberg.table.name" in str(cluster.describe("taken")["problems"]))
    same(cluster.load("taken").metadata_location, foreign.metadata_location, "another program's table")


def external_oauth(run: Run) -> None:
    """The same server with OAuth: a revoked token, new columns and partitions, and another writer's commits."""
    login = {"client.id": gateway.CLIENT, "client.secret": gateway.SECRET, "oauth.scope": gateway.SCOPE}
    cluster, proxy = start_external(run, lambda url: login | {"oauth.uri": f"{url}/login"})
    topic = cluster.create_table("orders", "json")
    cluster.send(topic, [encode_json({"id": number}) for number in range(10)])
    cluster.wait_for_rows(topic, 10)
    same(len(proxy.tokens), 1, "logins")
    proxy.tokens.clear()
    wait_until_tidy(cluster, topic)
    table = cluster.load(topic)
    table.update_schema().add_column("remark", StringType()).commit()
    foreign = PyIceberg(cluster).scan(topic)[0] | {"id": 100, "remark": "foreign", "_kafka_offset": 100}
    with table.transaction() as transaction:
        transaction.delete("id = 3")
        transaction.append(pyarrow.Table.from_pylist([foreign], table.schema().as_arrow()))
    cluster.send(topic, [encode_json({"id": 10})])
    cluster.wait_for_rows(topic, 11)
    cluster.configure(topic, {"ottla.iceberg.partition.by": "bucket(2, id)"})
    becomes(lambda: [str(field.transform) for field in cluster.load(topic).spec().fields], ["bucket[2]"], "the spec")
    cluster.send(topic, [encode_json({"id": 11, "city": "Brno"})])
    cluster.wait_for_rows(topic, 12)
    becomes(lambda: len(cluster.load(topic).snapshots()), 1, "the snapshots")
    same([row["id"] for row in PyIceberg(cluster).scan(topic)], [0, 1, 2, *range(4, 12), 100], "the ids")
    same([DuckDb(cluster).offsets(topic, Filter(*field)) for field in (("remark", "foreign"), ("city", "Brno"))], [[100], [11]], "both writers' columns")
