"""Single sign-on against mocks of hosted providers, each with the habits that its documentation describes. No browser is needed."""
from __future__ import annotations

import base64
import http.client
import json
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from stage import Stage, until

Json = dict[str, Any]
CLIENT_SECRET, CODE = "client-geheim", "code-geheim"
PLAIN = 'listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required user_root="root";'


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class MockProvider(ThreadingHTTPServer):
    """`respond` turns the form of a token request into the response, which is an error if it has `error`."""

    def __init__(self, key: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.key, self.url = key, f"http://127.0.0.1:{self.server_port}"
        self.issuer, self.nonce = self.url, ""
        self.respond: Callable[[Json], Json] = lambda _: self.tokens()
        self.refreshes = 0
        # The response of the userinfo endpoint, if the provider has one.
        self.userinfo: Json | None = None
        modulus = subprocess.check_output(["openssl", "rsa", "-in", key, "-noout", "-modulus"], text=True).split("=")[1]
        self.keys = {"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": encoded(bytes.fromhex(modulus))}]}

    def jwt(self, **claims: object) -> str:
        claims = {"iss": self.issuer, "sub": "ann", "iat": int(time.time()), "exp": int(time.time()) + 600, **claims}
        message = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        return f"{message}.{encoded(subprocess.check_output(['openssl', 'dgst', '-sha256', '-sign', self.key], input=message.encode()))}"

    def id_token(self, **claims: object) -> str:
        return self.jwt(aud="console", nonce=self.nonce, **claims)

    def tokens(self, **fields: object) -> Json:
        """The short `expires_in` makes the console refresh after a second."""
        return {"access_token": self.jwt(aud="kafka"), "id_token": self.id_token(), "refresh_token": "refresh-geheim", "expires_in": 2, **fields}


class Handler(BaseHTTPRequestHandler):
    server: MockProvider

    def reply(self, document: Json) -> None:
        body = json.dumps(document).encode()
        self.send_response(document.get("status", 400) if "error" in document else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        paths = {"authorization_endpoint": "auth", "token_endpoint": "token", "jwks_uri": "jwks"}
        if self.server.userinfo is not None:
            paths["userinfo_endpoint"] = "userinfo"
            if self.path == "/userinfo":
                return self.reply(self.server.userinfo if self.headers["Authorization"] == "Bearer access-geheim" else {"error": "invalid_token"})
        discovery = {"issuer": self.server.issuer} | {name: f"{self.server.url}/{path}" for name, path in paths.items()}
        return self.reply(self.server.keys if self.path == "/jwks" else discovery)

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        self.server.refreshes += form["grant_type"] == "refresh_token"
        self.reply(self.server.respond(form))

    def log_message(self, *_: object, **__: object) -> None:
        pass


class Console:
    """A broker that trusts the provider, and one browser's cookies for it. Another application's cookie is among them."""

    def __init__(self, stage: Stage, provider: MockProvider, *settings: str, has_oauth: bool = True) -> None:
        self.provider, self.log = provider, Path(tempfile.mkdtemp(dir=stage.folder.name), "log")
        self.cookies = {"city": "Zürich"}
        oauth = ["sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", f"sasl.oauthbearer.jwks.endpoint.url={provider.url}/jwks"]
        oauth += [f"sasl.oauthbearer.expected.issuer={provider.issuer}", "sasl.oauthbearer.expected.audience=kafka"]
        own = [f"issuer.url={provider.issuer}", "client.id=console", f"client.secret={CLIENT_SECRET}", *settings]
        self.broker = stage.server(
            self.log, "listeners=SASL_PLAINTEXT://127.0.0.1:0", "inter.broker.listener.name=SASL_PLAINTEXT", PLAIN, "ottla.oauth.groups.claim=/groups",
            *(oauth if has_oauth else ["sasl.enabled.mechanisms=PLAIN"]), *(f"ottla.console.oidc.{setting}" for setting in own))

    def call(self, name: str, **args: object) -> Json:
        connection = http.client.HTTPConnection(urlsplit(self.broker.http).netloc, timeout=60)
        cookies = "; ".join(f"{key}={value}" for key, value in self.cookies.items() if value).encode()
        headers = {"Content-Type": "application/json", "Origin": self.broker.http, "Cookie": cookies}
        connection.request("POST", f"/console/api/{name}", json.dumps(args), headers)
        with connection.getresponse() as response:
            self.cookies.update(one.split(";")[0].split("=", 1) for one in response.headers.get_all("Set-Cookie", []))
            return dict(json.load(response))

    def sign_in(self, **callback: str) -> str:
        """Returns the user, or else the reason."""
        query = dict(parse_qsl(urlsplit(self.call("sso-start", return_to=self.broker.link)["url"]).query))
        self.provider.nonce = query["nonce"]
        error = self.call("sso-finish", state=query["state"], **callback or {"code": CODE}).get("error")
        return str(error["message"] if error else self.user())

    def user(self) -> str | None:
        return self.call("session").get("user")

    def survives_refreshes(self, user: str, requests: int = 2) -> None:
        """The second refresh starts only after the first has succeeded."""
        wanted = self.provider.refreshes + requests

        def is_refreshed() -> bool:
            assert self.user() == user, self.log.read_text()
            return self.provider.refreshes >= wanted

        until("the refreshes", is_refreshed)

    def logs(self, text: str) -> None:
        until(f"the log line with {text}", lambda: text in self.log.read_text())
        assert "geheim" not in self.log.read_text()


def entra(stage: Stage, provider: MockProvider) -> None:
    """One registration is both the client and the API, so every token request needs the API's scope."""
    def respond(form: Json) -> Json:
        return provider.tokens() if "api://console/kafka" in form.get("scope", "").split() else {"error": "invalid_request"}

    console, provider.respond = Console(stage, provider, "scopes=offline_access,api://console/kafka"), respond
    assert console.sign_in() == "User:ann"
    console.survives_refreshes("User:ann")
    console.call("sign-out")
    provider.respond = lambda _: provider.tokens(access_token=provider.jwt(aud="kafka", _claim_names={"groups": "src1"}))
    assert "has left out its groups" in console.sign_in()
    console.logs("has left out its groups")
    provider.respond = lambda _: {"error": "invalid_client", "error_description": f"AADSTS7000215 {CLIENT_SECRET} {CODE}\r\nTrace ID"}
    assert "invalid_client" in console.sign_in()
    console.logs("AADSTS7000215 [hidden] [hidden]")


def auth0(stage: Stage, provider: MockProvider) -> None:
    """The issuer ends with a slash, and only `audience` makes the access token a JWT."""
    provider.issuer += "/"
    console = Console(stage, provider, "scopes=offline_access", "parameters=audience=kafka,prompt=login")
    provider.respond = lambda form: provider.tokens() if form.get("audience") == "kafka" and "prompt" not in form else provider.tokens(access_token="opaque")
    assert console.sign_in() == "User:ann"
    console.survives_refreshes("User:ann")
    provider.respond = lambda _: provider.tokens(access_token="opaque")
    assert "ottla.console.oidc.token=id" in console.sign_in()


def google(stage: Stage, provider: MockProvider) -> None:
    """Access tokens are opaque, anybody has an account, and no listener has OAUTHBEARER."""
    claims: Json = {"sub": "1087", "email": "ann@example.com", "email_verified": True, "hd": "example.com"}
    console = Console(stage, provider, "token=id", "user.claim=email", "scopes=email", "required.claims=hd=example.com", has_oauth=False)

    def issue(**changed: object) -> None:
        provider.respond = lambda _: provider.tokens(access_token="opaque", id_token=provider.id_token(**claims | changed))

    issue(email_verified=False)
    assert "has not verified" in console.sign_in()
    issue(hd=None)
    assert "claim hd" in console.sign_in()
    issue()
    assert console.sign_in() == "User:ann@example.com"
    console.survives_refreshes("User:ann@example.com")
    issue(hd="other.example")
    until("the session's end", lambda: console.user() is None)


def okta(stage: Stage, provider: MockProvider) -> None:
    """The organisation's server signs access tokens only for itself. This one also refuses a scope that it has not granted."""
    def respond(form: Json) -> Json:
        if form["grant_type"] == "refresh_token" and "scope" in form:
            return {"error": "invalid_scope"}
        return provider.tokens(access_token=provider.jwt(aud=provider.issuer))

    console, provider.respond = Console(stage, provider, "token=id", "scopes=offline_access,groups"), respond
    assert "access_denied" in console.sign_in(error="access_denied", error_description="User is not assigned")
    console.logs("User is not assigned")
    assert console.sign_in() == "User:ann"
    console.survives_refreshes("User:ann", requests=4)


def thin_id_token(stage: Stage, provider: MockProvider) -> None:
    """Okta's organisation server has the groups only at its userinfo endpoint. A refresh need not bring an ID token."""
    member: Json = {"sub": "ann", "groups": ["ops"]}
    provider.userinfo = member
    console = Console(stage, provider, "token=id", "required.claims=groups=ops")
    for refreshed in ({}, {"id_token": None}):
        def respond(form: Json, refreshed: Json = refreshed) -> Json:
            return provider.tokens(access_token="access-geheim") | (refreshed if "refresh_token" in form else {})

        provider.userinfo, provider.respond = member, respond
        assert console.sign_in() == "User:ann"
        console.survives_refreshes("User:ann")
        provider.userinfo = member | {"groups": ["dev"]}
        until("the session's end", lambda: console.user() is None)
    console.logs("claim groups is not as in")


def failing_userinfo(stage: Stage, provider: MockProvider) -> None:
    """Without the groups, their DENY ACLs would not apply. So nobody signs in while they are unknown."""
    provider.userinfo, provider.respond = {}, lambda _: provider.tokens(access_token="access-geheim")
    console = Console(stage, provider, "token=id")
    responses: list[tuple[Json, str]] = [
        ({"error": "", "status": 503}, "503"), ({"error": "", "status": 401}, "no claim groups"),
        ({"sub": "bob", "groups": []}, "another user"), ({"sub": "ann"}, "User:ann")]
    for userinfo, outcome in responses:
        provider.userinfo = userinfo
        assert outcome in console.sign_in()
    provider.userinfo = {"error": ""}
    provider.respond = lambda _: provider.tokens(id_token=provider.id_token(groups=[]))
    assert console.sign_in() == "User:ann"


def hanging(stage: Stage, provider: MockProvider) -> None:
    """While the access token is valid, requests do not wait for the refresh's timeout."""
    console, is_released = Console(stage, provider), threading.Event()
    assert console.sign_in() == "User:ann"
    provider.respond = lambda _: provider.tokens() if is_released.wait(60) else {}
    try:
        console.survives_refreshes("User:ann", requests=1)
        assert "does not respond" not in console.log.read_text()
    finally:
        is_released.set()


@contextmanager
def running(key: Path) -> Iterator[MockProvider]:
    with MockProvider(key) as provider:
        threading.Thread(target=provider.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield provider
        finally:
            provider.shutdown()


def sso_providers(stage: Stage) -> None:
    """They run at once, because each mostly waits for refreshes."""
    key = Path(stage.folder.name, "provider.key")
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)

    def run(check: Callable[[Stage, MockProvider], None]) -> None:
        with running(key) as provider:
            try:
                check(stage, provider)
            except AssertionError as error:
                raise AssertionError(f"{check.__name__}: {error}") from error

    with ThreadPoolExecutor() as pool:
        list(pool.map(run, [entra, auth0, google, okta, thin_id_token, failing_userinfo, hanging]))
