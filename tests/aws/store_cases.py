"""Which identity signs the requests to S3. The mock only notes the key, and refuses the request."""

import contextlib
import os
import re
from unittest import mock

from checks import contains, same, until
from deployment import Cluster, Store
from fixture import Run
from mock_aws import REGION, Handler, MockAws


class S3(Handler):
    def route(self, body: bytes) -> None:
        if found := re.search(r"Credential=(\w+)", self.headers.get("Authorization", "")):
            self.server.logins.append(self.server.keys[found[1]])
        super().route(body)


def store_identity(run: Run) -> None:
    """With `role=machine`, a source of credentials that is named but unusable is never replaced by the machine's role."""
    aws, store = run.stack.enter_context(contextlib.closing(MockAws(S3))), Store(run)
    store.address = f"s3://tables?region={REGION}&endpoint={aws.url}&role=machine"

    def check(name: str, variables: dict[str, str], users: set[str], cause: str = "cause") -> None:
        aws.logins.clear()
        with mock.patch.dict(os.environ, variables, AWS_METADATA_ENDPOINT=aws.url, HOME=str(run.folder)):
            cluster = Cluster(run, store, name=name)
        topic = cluster.create_table("orders")
        until(f"the problem of {name}", lambda: contains(str(cluster.describe(topic)["problems"]), cause))
        cluster.kill(0)
        same({key.user for key in aws.logins}, users, f"the users of {name}")

    check("machine", {}, {"machine"})
    check("container", aws.container_variables(), {"container"})
    same(len({key.id for key in aws.logins}), 1, "the keys that were fetched")
    check("wrong-token", aws.container_variables("wrong"), set())
    check("profile", {"AWS_PROFILE": "logs"}, set(), "profile logs")
    check("web-identity", {"AWS_WEB_IDENTITY_TOKEN_FILE": "token"}, set(), "AWS_ROLE_ARN")
