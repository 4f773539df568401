"""Single sign-on against a real Keycloak from Maven Central. It takes a minute to start, so this flow runs only when it is named."""
from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from sso_flows import DEEP_LINK, expect_topics
from stage import Stage, until

from broker import free_port

VERSION = "26.4.0"
ROOT = ["-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=root", "-X", "sasl.password=root"]
MAPPERS = {
    "oidc-audience-mapper": {"included.custom.audience": "kafka", "access.token.claim": "true"},
    "oidc-group-membership-mapper": {"claim.name": "groups", "full.path": "false", "access.token.claim": "true", "id.token.claim": "true"},
}
LIFETIME_SECONDS = 10


def realm(return_address: str) -> dict[str, object]:
    mappers = [{"name": name, "protocol": "openid-connect", "protocolMapper": name, "config": config} for name, config in MAPPERS.items()]
    client = {"clientId": "console", "secret": "secret", "redirectUris": [return_address], "protocolMappers": mappers}
    user = {"username": "ann", "enabled": True, "email": "ann@example.com", "firstName": "Ann", "lastName": "A", "groups": ["/payments"]}
    users = [user | {"credentials": [{"type": "password", "value": "secret"}]}]
    return {"realm": "main", "enabled": True, "accessTokenLifespan": LIFETIME_SECONDS, "clients": [client], "groups": [{"name": "payments"}], "users": users}


@contextmanager
def keycloak(stage: Stage, return_address: str) -> Iterator[str]:
    """Yields the issuer."""
    archive, home = stage.cache / f"keycloak-quarkus-dist-{VERSION}.tar.gz", Path(tempfile.mkdtemp(dir=stage.folder.name))
    if not archive.exists():
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
        subprocess.run(["mvn", "-q", "dependency:copy", artifact, f"-DoutputDirectory={stage.cache}"], cwd=home, check=True)
    subprocess.run(["tar", "xzf", archive, "--strip-components=1"], cwd=home, check=True)
    (home / "data/import").mkdir(parents=True)
    (home / "data/import/main-realm.json").write_text(json.dumps(realm(return_address)))
    port, log = free_port(), home / "log"
    command = [str(home / "bin/kc.sh"), "start-dev", "--import-realm", "--http-host=127.0.0.1", f"--http-port={port}"]
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            until("Keycloak's start", lambda: "Listening on" in log.read_text() or process.poll() is not None, seconds=900)
            assert process.poll() is None, log.read_text()
            yield f"http://127.0.0.1:{port}/realms/main"
        finally:
            process.terminate()


def sso_keycloak(stage: Stage) -> None:
    """With either token, the user's group applies, and the session outlasts the first token."""
    port = free_port()
    with keycloak(stage, f"http://127.0.0.1:{port}/console/") as issuer:
        for token, *more in (["access"], ["id", "ottla.console.oidc.user.claim=preferred_username"]):
            broker = stage.server(
                Path(stage.folder.name, f"keycloak-{token}.log"), f"ottla.http.listener=127.0.0.1:{port}", "listeners=SASL_PLAINTEXT://127.0.0.1:0",
                "inter.broker.listener.name=SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
                'listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required user_root="root";',
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root",
                f"sasl.oauthbearer.jwks.endpoint.url={issuer}/protocol/openid-connect/certs", f"sasl.oauthbearer.expected.issuer={issuer}",
                "sasl.oauthbearer.expected.audience=kafka", "sasl.oauthbearer.sub.claim.name=preferred_username", "ottla.oauth.groups.claim=/groups",
                f"ottla.console.oidc.issuer.url={issuer}", "ottla.console.oidc.client.id=console", "ottla.console.oidc.client.secret=secret",
                "ottla.console.oidc.scopes=profile", f"ottla.console.oidc.token={token}", *more)
            for command in ("topic create payments", "topic create payroll", "acl grant Group:payments describe payments"):
                stage.run(broker, *command.split(), *ROOT)
            page = stage.page(broker.link + DEEP_LINK)
            page.get_by_role("button", name="Continue with single sign-on").click()
            page.locator("#username").fill("ann")
            page.locator("#password").fill("secret")
            page.locator("#kc-login").click()
            expect_topics(page, ["payments"])
            # The time itself is under test: only a refresh keeps the session beyond it.
            page.wait_for_timeout(1500 * LIFETIME_SECONDS)
            session = page.request.post(f"{broker.link}api/session", data={}, headers={"Origin": broker.http}).json()
            assert session.get("user") == "User:ann", session
            stage.clear()
