"""Apache Iceberg's REST server behind a proxy that checks signatures and has Glue's documented restrictions."""

import contextlib
import json
import os
from pathlib import Path
from unittest import mock
from urllib.parse import quote, unquote

import duckdb_extension_aws
import requests
from catalog_cases import start_rest_server
from checks import TIMEOUT, contains, same, until
from cluster_client import numbered
from comparisons import matches_topic, wait_until_tidy
from deployment import SHORT_SNAPSHOTS, Cluster, Store
from fixture import Run
from iceberg_tools import duckdb_connection
from mock_aws import REGION, Handler, MockAws
from samples import encode_json

WAREHOUSE, PREFIX = "123456789012:lake/eu", "catalogs/123456789012:lake:eu"


class Glue(Handler):
    target = ""

    def route(self, body: bytes) -> None:
        request, key = json.loads(body or "{}"), self.signer(body, "glue", REGION)
        schemas = [update["schema"] for update in request.get("updates", []) if "schema" in update]
        if not self.path.startswith("/iceberg/"):
            super().route(body)
        elif not key:
            self.respond(403, json.dumps({"message": f"The signature does not match.\nx-amz-security-token:{self.headers['X-Amz-Security-Token']}"}))
        elif self.path == f"/iceberg/v1/config?warehouse={quote(WAREHOUSE, safe='')}":
            self.respond(200, json.dumps({"defaults": {}, "overrides": {"prefix": PREFIX}}))
        elif self.path.endswith("/tables/rename"):
            self.refuse(406, "RenameTable is not supported")
        elif "schema" in request and ("location" not in request or request["stage-create"]):
            self.refuse(400, "a table needs a location, and cannot be staged")
        elif request.get("name") == "forbidden":
            self.refuse(403, "not authorized to perform glue:CreateTable")
        elif any("\n" in field.get("doc", "") for schema in schemas for field in schema["fields"]):
            self.refuse(400, "a column's comment must be a single line")
        else:
            url = self.target + unquote(self.path).replace(f"/iceberg/v1/{PREFIX}/", "/v1/", 1)
            response = requests.request(self.command, url, data=body, headers={"Content-Type": "application/json"}, timeout=TIMEOUT)
            self.respond(response.status_code, response.text)

    def refuse(self, status: int, message: str) -> None:
        self.respond(status, json.dumps({"error": {"code": status, "type": "GlueException", "message": message}}))


def glue(run: Run) -> None:
    """Missing, wrong and rotated credentials, maintenance, the printed queries, and what Glue refuses."""
    aws, store, file = run.stack.enter_context(contextlib.closing(MockAws(Glue))), Store(run), run.folder / "credentials"
    run.stack.enter_context(mock.patch.dict(os.environ, AWS_METADATA_ENDPOINT=aws.url, AWS_SHARED_CREDENTIALS_FILE=str(file)))
    Glue.target = start_rest_server(run, store)
    rest = {"uri": f"{aws.url}/iceberg", "warehouse": WAREHOUSE, "sigv4.service": "glue", "sigv4.region": REGION}
    settings = SHORT_SNAPSHOTS | {f"ottla.iceberg.rest.{key}": value for key, value in rest.items()}
    cluster = Cluster(run, store, settings)
    cluster.external_catalog = Glue.target

    def problem(topic: str, part: str) -> None:
        until(f"a problem of {topic}", lambda: contains(str(cluster.describe(topic)["problems"]), part))

    cluster.send(topic := cluster.create_table("orders"), numbered("first", 10))
    problem(topic, "cannot get AWS credentials")
    same(aws.keys, {}, "the keys of the machine's role, which the store does not enable")
    key = aws.issue("broker")
    file.write_text(key._replace(secret="wrong").profile("default"))
    problem(topic, "x-amz-security-token:[hidden]")
    file.write_text(key.profile("default"))
    matches_topic(cluster, topic, 10)
    file.write_text((second := aws.issue("broker")).profile("default"))
    del aws.keys[key.id]
    cluster.send(topic, numbered("second", 10))
    matches_topic(cluster, topic, 20)
    wait_until_tidy(cluster, topic)
    assert not any(secret in cluster.nodes[0].log.read_text() for secret in (key.token, second.token, second.secret)), "a secret is logged"

    printed, connection = [], duckdb_connection()
    exec(cluster.query(topic, "PyIceberg"), {"print": printed.append})
    connection.load_extension(str(next(Path(duckdb_extension_aws.__file__).parent.rglob("aws.duckdb_extension"))))
    same((len(printed[0]), len(connection.execute(cluster.query(topic, "DuckDB")).fetchall())), (10, 10), "the rows of the printed queries")

    for rows, fields in enumerate(({"a\nb": 1}, {"a\nb": 2, "Id": 3}), 1):
        cluster.send("names" if rows > 1 else cluster.create_table("names", "json"), [encode_json(fields)])
        cluster.wait_for_rows("names", rows)
    same([field.doc for field in cluster.load("names").schema().fields if not field.name.startswith("_")], [None, "Id"], "the comments")
    problem(cluster.create_table("forbidden"), "glue:CreateTable")
    cluster.delete(topic)
    cluster.send(cluster.create_table(topic), numbered("recreated", 3))
    problem(topic, "delete that table in Glue")
    cluster.catalog().drop_table(("kafka", topic))
    matches_topic(cluster, topic, 3)

    # With `role=machine`, the refusal of this table shows that the signature was accepted. No file is written.
    file.write_text("")
    store.address = f"s3://tables?region={REGION}&endpoint={aws.url}&role=machine"
    cluster = Cluster(run, store, settings, name="machine")
    problem(cluster.create_table("forbidden"), "glue:CreateTable")
