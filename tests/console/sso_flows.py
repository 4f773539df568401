"""Flows about single sign-on, against npm's oidc-provider (provider.mjs)."""
from __future__ import annotations

import json
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from confluent_kafka import Producer
from playwright.sync_api import Page, expect
from provider_flows import sso_providers
from stage import Broker, Stage, until

DEEP_LINK = "#/topics?find=pay&sort=-name"
JAAS = "org.apache.kafka.common.security"
CONFIDENTIAL = ("ottla.console.oidc.client.id=ottla-console", "ottla.console.oidc.client.secret=a secret: 100%+")
PUBLIC = "ottla.console.oidc.client.id=public"


class Provider:
    """Controls provider.mjs, and starts brokers that trust it."""

    def __init__(self, stage: Stage, folder: Path, process: subprocess.Popen[str]) -> None:
        assert process.stdin and process.stdout
        self.stage, self.folder, self.stdin, self.stdout = stage, folder, process.stdin, process.stdout
        ready = json.loads(self.stdout.readline())
        self.issuer: str = ready["issuer"]
        self.balancer: str = ready["url"]

    def set(self, **settings: object) -> dict[str, Any]:
        """Returns what the provider has issued."""
        print(json.dumps(settings), file=self.stdin, flush=True)
        return dict(json.loads(self.stdout.readline()))

    def broker(self, name: str, *settings: str) -> Broker:
        """The user root has a password. The group payments may describe the topic payments, but not its configs."""
        broker = self.stage.server(
            self.folder / f"{name}.log", "listeners=SASL_PLAINTEXT://127.0.0.1:0", "inter.broker.listener.name=SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", "connection.failed.authentication.delay.ms=1",
            f'listener.name.sasl_plaintext.plain.sasl.jaas.config={JAAS}.plain.PlainLoginModule required user_root="root";',
            f"listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config={JAAS}.oauthbearer.OAuthBearerLoginModule required "
            f'ssl.truststore.type="PEM" ssl.truststore.location="{self.folder}/ca.pem";',
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root",
            f"sasl.oauthbearer.jwks.endpoint.url={self.issuer}/jwks", f"sasl.oauthbearer.expected.issuer={self.issuer}",
            "sasl.oauthbearer.expected.audience=kafka", "ottla.oauth.groups.claim=/groups", f"ottla.console.oidc.issuer.url={self.issuer}",
            "ottla.console.oidc.scopes=kafka", "ottla.console.oidc.parameters=resource=urn:kafka,prompt=login", *settings)
        root = ["-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=root", "-X", "sasl.password=root"]
        for command in ("topic create payments", "topic create payroll", "acl grant Group:payments describe payments"):
            self.stage.run(broker, *command.split(), *root)
        return broker


@contextmanager
def running_provider(stage: Stage) -> Iterator[Provider]:
    folder = Path(tempfile.mkdtemp(dir=stage.folder.name))
    subprocess.run([stage.ottla, "cert", "dev", "--dir", folder], check=True, capture_output=True)
    command = ["node", str(Path(__file__).with_name("provider.mjs")), os.environ["OIDC_PROVIDER"], str(folder / "broker.pem")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield Provider(stage, folder, process)


def sign_in(page: Page, name: str = "ann") -> None:
    page.get_by_role("button", name="Continue with single sign-on").click()
    page.get_by_label("Account").fill(name)
    page.get_by_role("button", name="Log in").click()


def expect_topics(page: Page, names: list[str]) -> None:
    expect(page.get_by_role("heading", name="Topics", exact=True)).to_be_visible()
    expect(page.locator("tbody th")).to_have_text(names)


def session_cookie(page: Page) -> str:
    return "; ".join(f"{one['name']}={one['value']}" for one in page.context.cookies() if one["name"].startswith("ottla-"))


def sso_behind_balancer(stage: Stage) -> None:
    """One broker starts a sign-in and another finishes it, below a path. The user sees what a client with the same token sees."""
    with running_provider(stage) as provider:
        brokers = [provider.broker(name, *CONFIDENTIAL, f"ottla.console.url={provider.balancer}") for name in ("first", "second")]
        provider.set(backends=[int(broker.http.rpartition(":")[2]) for broker in brokers])
        link = f"{provider.balancer}console/{DEEP_LINK}"
        page = stage.page(link, ignore_https_errors=True)
        expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        stage.accessible(page)
        # A second tab's sign-in, which is never finished, does not disturb the first.
        page.get_by_role("button", name="Continue with single sign-on").click()
        other = page.context.new_page()
        other.goto(f"{provider.balancer}console/")
        other.get_by_role("button", name="Continue with single sign-on").click()
        expect(other.get_by_label("Account")).to_be_visible()
        other.close()
        page.get_by_label("Account").fill("ann")
        with page.expect_response("**/api/sso-finish") as finished:
            page.get_by_role("button", name="Log in").click()
        expect_topics(page, ["payments"])
        expect(page).to_have_url(link)
        expect(page.locator(".who")).to_contain_text("ann")
        expect(page.locator("tbody tr")).not_to_contain_text("delete")
        cookies = sorted((one["sameSite"], one["httpOnly"], one["secure"], one["path"]) for one in page.context.cookies() if one["domain"] == "127.0.0.1")
        assert cookies == [(same_site, True, True, "/tools/kafka/console/api") for same_site in ("Lax", "Strict")], cookies
        issued = provider.set()
        exposed = session_cookie(page) + finished.value.text() + (provider.folder / "second.log").read_text()
        assert len(issued["tokens"]) == 3 and not any(token in exposed for token in issued["tokens"])
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (issued["accessToken"], 4e9)}
        assert list(Producer({"bootstrap.servers": brokers[1].bootstrap, **login}).list_topics(timeout=40).topics) == ["payments"]
        for address in ("https://other.example/tools/kafka/console/", provider.balancer.replace("/tools/kafka/", "/other/console/")):
            response = page.request.post(f"{provider.balancer}console/api/sso-start", data={"return_to": address}, headers={"Origin": provider.balancer})
            assert response.status == 403 and "return address" in response.text(), response.text()
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        expect(page.get_by_role("alert")).to_have_count(0)
        # Without sticky sessions, the broker that finishes the sign-in gets no further request.
        page.context.clear_cookies()
        provider.set(isSticky=False)
        sign_in(page)
        expect(page.get_by_role("alert")).to_contain_text("sticky sessions")
        until("the warning", lambda: "sticky sessions" in (provider.folder / "first.log").read_text())


def sso_refresh(stage: Stage) -> None:
    """A refresh changes the groups of an open page, survives an outage, and ends the session of a disabled user."""
    with running_provider(stage) as provider:
        broker = provider.broker("broker", PUBLIC)
        provider.set(expiresIn=2)
        page = stage.page(broker.link + DEEP_LINK, ignore_https_errors=True)
        sign_in(page)
        expect_topics(page, ["payments"])
        cookie, refreshes = session_cookie(page), provider.set()["refreshes"]

        def has_session() -> bool:
            with ThreadPoolExecutor(4) as pool:
                return all(pool.map(lambda _: broker.ask("session", Cookie=cookie)[1].get("user") == "User:ann", range(4)))

        until("two refreshes by concurrent requests", lambda: has_session() and provider.set()["refreshes"] >= refreshes + 2)
        provider.set(isDown=True)
        until("two failed refreshes", lambda: has_session() and provider.set()["failures"] >= 2)
        provider.set(isDown=False, users={"ann": []})
        expect_topics(page, [])
        assert has_session()
        provider.set(users={})
        expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        provider.set(users={"ann": ["payments"]})
        assert broker.ask("topics", Cookie=cookie)[0] == 401
        # Without a refresh, a session ends with its access token.
        for has_refresh_tokens in (True, False):
            provider.set(lifetime=4, isDown=False, hasRefreshTokens=has_refresh_tokens)
            with page.expect_response("**/api/sso-finish") as finished:
                sign_in(page)
            assert finished.value.ok, finished.value.text()
            provider.set(isDown=has_refresh_tokens)
            until("the session's end", lambda: broker.ask("topics", Cookie=session_cookie(page))[0] == 401)


def sso_id_token(stage: Stage) -> None:
    """With opaque access tokens the ID token names the user and the groups, and the listener still rejects it."""
    with running_provider(stage) as provider:
        broker = provider.broker("broker", PUBLIC, "ottla.console.oidc.token=id", "ottla.console.oidc.scopes=", "ottla.console.oidc.parameters=")
        provider.set(claims={"groups": ["payments"]}, expiresIn=2)
        page = stage.page(broker.link + DEEP_LINK, ignore_https_errors=True)
        sign_in(page)
        expect_topics(page, ["payments"])
        access_token, id_token = provider.set(claims={"groups": []})["tokens"][:2]
        assert "." not in access_token
        expect_topics(page, [])
        login = ["-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=OAUTHBEARER", "-X", f"sasl.password={id_token}"]
        listed = subprocess.run([stage.ottla, "topic", "list", "-b", broker.bootstrap, *login], capture_output=True, text=True, check=False)
        assert "SASL_AUTHENTICATION_FAILED" in listed.stderr, listed
        assert "another audience" in broker.ask("sign-in", {"secret": id_token})[1]["error"]["message"]


def refusal(page: Page, broker: Broker, name: str, changed: dict[str, str]) -> str:
    """Sends a sign-in's requests with the browser's cookies, which is faster than loading its pages. `changed` replaces parts of the response."""
    headers = {"Origin": broker.http}
    url = page.request.post(f"{broker.link}api/sso-start", data={"return_to": broker.link}, headers=headers).json()["url"]
    returned = page.request.post(page.request.get(url).url, form={"name": name}).url
    response = page.request.post(f"{broker.link}api/sso-finish", data=dict(parse_qsl(urlsplit(returned).query)) | changed, headers=headers)
    assert response.status == 403, response.text()
    return response.text()


def sso_failures(stage: Stage) -> None:
    """Each wrong part of a sign-in fails it with its reason, and a retry still leads to the deep link."""
    with running_provider(stage) as provider:
        broker = provider.broker("broker", PUBLIC)
        page = stage.page(broker.link + DEEP_LINK, ignore_https_errors=True)
        correct: dict[str, object] = {"parameters": {}, "claims": {}, "hasWrongKey": False, "audience": "kafka"}
        for wrong, reason in (
            ({"parameters": {"state": "wrong"}}, "no pending sign-in with this state"),
            ({"parameters": {"nonce": "wrong"}}, "its nonce is from another sign-in"),
            ({"claims": {"iss": "https://other.example"}}, "it is from another issuer"),
            ({"claims": {"aud": "other"}}, "it is for another audience"),
        ):
            provider.set(**correct | wrong)
            sign_in(page)
            expect(page.get_by_role("alert")).to_contain_text(reason)
            assert broker.ask("topics", Cookie=session_cookie(page))[0] == 401, reason
            if "state" in reason:
                page.goto(broker.link + DEEP_LINK)
        for wrong, name, changed, reason in (
            ({"parameters": {"code_challenge": "x" * 43}}, "ann", {}, "invalid_grant"),
            ({"claims": {"aud": ["public", "other"]}}, "ann", {}, "issued to another client"),
            ({"hasWrongKey": True}, "ann", {}, "no known key has signed it"),
            ({"audience": "other"}, "ann", {}, "the broker rejected the access token: it is for another audience"),
            ({}, "ann", {"iss": "https://other.example"}, "the response is from another issuer"),
            ({}, "eve", {}, "access_denied"),
        ):
            provider.set(**correct | wrong)
            assert reason in refusal(page, broker, name, changed)
            assert broker.ask("topics", Cookie=session_cookie(page))[0] == 401, reason
        status, body = broker.ask("sso-start", {"return_to": "https://other.example/console/"})
        assert status == 403 and "return address" in body["error"]["message"], body
        assert "needs https" in broker.ask("sso-start", {"return_to": broker.link}, X_Forwarded_For="192.0.2.1")[1]["error"]["message"]
        with page.expect_request("**/api/sso-finish") as finished:
            sign_in(page)
        expect_topics(page, ["payments"])
        assert broker.ask("sso-finish", finished.value.post_data_json)[0] == 403, "another browser cannot use the response"


SSO_FLOWS: list[Callable[[Stage], None]] = [sso_behind_balancer, sso_refresh, sso_id_token, sso_failures, sso_providers]
