"""A mock of AWS on loopback: its keys, the instance metadata service, STS, and the checks of signatures by Amazon's libraries."""

import base64
import contextlib
import datetime
import hashlib
import json
import re
import secrets
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import CredentialProvider, Credentials

REGION, STS_REGION, ROLE, EXTERNAL_ID = "eu-west-1", "us-west-2", "arn:aws:iam::123456789012:role/reader", "a b&c"
WEB_TOKEN, CONTAINER_TOKEN = "token-of-the-pod", "token-of-the-container"


class Key(NamedTuple):
    user: str
    id: str
    secret: str
    token: str | None
    expiry: float

    def credentials(self) -> Credentials:
        return Credentials(self.id, self.secret, self.token)

    def variables(self) -> dict[str, str]:
        return {"AWS_ACCESS_KEY_ID": self.id, "AWS_SECRET_ACCESS_KEY": self.secret} | ({"AWS_SESSION_TOKEN": self.token} if self.token else {})

    def profile(self, name: str) -> str:
        return f"[{name}]\n" + "".join(f"{key.lower()} = {value}\n" for key, value in self.variables().items())


class MockAws(ThreadingHTTPServer):
    def __init__(self, handler: type[Handler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.url, self.lock = f"http://127.0.0.1:{self.server_port}", threading.Lock()
        self.keys: dict[str, Key] = {}
        #: The keys of the accepted MSK logins.
        self.logins: list[Key] = []
        #: Seconds for which the next temporary keys are valid.
        self.lifetime = 3600
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def container_variables(self, token: str = CONTAINER_TOKEN) -> dict[str, str]:
        return {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{self.url}/container", "AWS_CONTAINER_AUTHORIZATION_TOKEN": token}

    def issue(self, user: str, is_temporary: bool = True) -> Key:
        token, expiry = (f"+/{secrets.token_hex()}=", time.time() + self.lifetime) if is_temporary else (None, float("inf"))
        key = Key(user, f"DUMMY{secrets.token_hex(8).upper()}", secrets.token_urlsafe(), token, expiry)
        self.keys[key.id] = key
        return key

    def valid_key(self, credential: str, date: str) -> Key | None:
        signed_at = datetime.datetime.strptime(date, "%Y%m%dT%H%M%S%z").timestamp()
        key = self.keys.get(credential.partition("/")[0])
        return key if key and time.time() < key.expiry and abs(time.time() - signed_at) < 60 else None

    def check_token(self, token: str) -> Key | None:
        """Accepts an MSK token if Amazon's signer makes the same one at the same time, apart from the user agent."""

        def parse(text: str) -> tuple[tuple[str, ...], dict[str, str]]:
            url = urlsplit(base64.urlsafe_b64decode(text + "==").decode())
            return url[:3], {name: "" if name == "User-Agent" else value for name, value in parse_qsl(url.query)}

        _, query = parse(token)
        if not re.fullmatch(r"[\w-]+", token) or not (key := self.valid_key(query["X-Amz-Credential"], query["X-Amz-Date"])):
            return None
        now = datetime.datetime.strptime(query["X-Amz-Date"], "%Y%m%dT%H%M%SZ")
        with self.lock, mock.patch("botocore.auth.get_current_datetime", lambda: now):
            expected, _ = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(REGION, mock.Mock(CredentialProvider, load=key.credentials))
        return key if parse(token) == parse(expected) else None


class Handler(BaseHTTPRequestHandler):
    server: MockAws

    def handle_request(self) -> None:
        self.route(self.rfile.read(int(self.headers.get("Content-Length", 0))))

    do_GET = do_HEAD = do_POST = do_PUT = handle_request

    def route(self, body: bytes) -> None:
        if self.path == "/msk" and (key := self.server.check_token(body.decode())):
            self.server.logins.append(key)
            self.respond(200, key.user)
        elif self.path.startswith("/sts"):
            self.assume_role(dict(parse_qsl(body.decode() or urlsplit(self.path).query)), body)
        elif self.path in ("/latest/api/token", "/latest/meta-data/iam/security-credentials/"):
            self.respond(200, "machine")
        elif self.path in ("/latest/meta-data/iam/security-credentials/machine", "/pod") or (
                (self.path, self.headers["Authorization"]) == ("/container", CONTAINER_TOKEN)):
            key = self.server.issue(self.path.rpartition("/")[2])
            self.respond(200, json.dumps({"AccessKeyId": key.id, "SecretAccessKey": key.secret, "Token": key.token, "Expiration": iso(key.expiry)}))
        else:
            self.respond(403, "")

    def assume_role(self, form: dict[str, str], body: bytes) -> None:
        action, caller = form["Action"], self.signer(body, "sts", STS_REGION)
        if action == "AssumeRole" and caller and (form["RoleArn"], form.get("ExternalId")) == (ROLE, EXTERNAL_ID):
            key = self.server.issue(f"{form['RoleSessionName']}-of-{caller.user}")
        elif action == "AssumeRoleWithWebIdentity" and form["WebIdentityToken"] == WEB_TOKEN:
            key = self.server.issue("web-identity")
        else:
            self.respond(403, "<ErrorResponse><Error><Code>AccessDenied</Code><Message>not authorized</Message></Error></ErrorResponse>")
            return
        fields = {"AccessKeyId": key.id, "SecretAccessKey": key.secret, "SessionToken": key.token, "Expiration": iso(key.expiry)}
        credentials = "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())
        self.respond(200, f"<{action}Response><{action}Result><Credentials>{credentials}</Credentials></{action}Result></{action}Response>")

    def signer(self, body: bytes, service: str, region: str) -> Key | None:
        """The key that signed this request, if botocore computes the same signature."""
        found = re.fullmatch(r"AWS4-HMAC-SHA256 Credential=(\S+), SignedHeaders=(\S+), Signature=(\w+)", self.headers.get("Authorization", ""))
        if not found or not (key := self.server.valid_key(found[1], self.headers["X-Amz-Date"])):
            return None
        names, digest = found[2].split(";"), hashlib.sha256(body).hexdigest()
        request = AWSRequest(self.command, self.server.url + self.path, {name: self.headers[name] for name in names}, body)
        request.context["timestamp"] = self.headers["X-Amz-Date"]
        auth = SigV4Auth(key.credentials(), service, region)
        signature = auth.signature(auth.string_to_sign(request, auth.canonical_request(request)), request)
        got = (found[1], found[3], self.headers.get("X-Amz-Security-Token"), self.headers.get("X-Amz-Content-SHA256", digest))
        return key if "host" in names and got == (auth.scope(request), signature, key.token, digest) else None

    def respond(self, status: int, body: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body.encode())))
        # A broker that stops abandons its request.
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body.encode())


def iso(seconds: float) -> str:
    return time.strftime("%FT%TZ", time.gmtime(seconds))
