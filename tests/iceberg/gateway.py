"""A proxy on loopback that gives Apache Iceberg's REST server a login, a path prefix and faults."""

import base64
import contextlib
import json
import secrets
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote_plus

import requests
from checks import TIMEOUT

CLIENT, SECRET, SCOPE, WAREHOUSE = "ottla", "s3cret&+=", "tables", "lake"


class Gateway(ThreadingHTTPServer):
    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.target, self.url = target, f"http://127.0.0.1:{self.server_port}"
        self.tokens: set[str] = set()
        #: What the next successful commits of a snapshot get instead of their response: a status, or None for a closed connection.
        self.faults: list[int | None] = []
        #: What happens just before the next commits of a snapshot.
        self.before_commits: list[Callable[[], None]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    server: Gateway

    def handle_request(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        scheme, _, credentials = self.headers.get("Authorization", "").partition(" ")
        if self.path == "/login":
            self.log_in(dict(parse_qsl(body.decode())), credentials if scheme == "Basic" else "")
        elif scheme != "Bearer" or credentials not in self.server.tokens:
            self.refuse(401)
        elif self.path == f"/v1/config?warehouse={WAREHOUSE}":
            self.respond(200, json.dumps({"defaults": {}, "overrides": {"prefix": "tenant"}}))
        elif self.path.startswith("/v1/tenant/"):
            self.forward(body)
        else:
            self.refuse(400)

    do_GET = do_HEAD = do_POST = do_DELETE = handle_request

    def log_in(self, form: dict[str, str], basic: str) -> None:
        client = unquote_plus(base64.b64decode(basic).decode()) or f"{form.get('client_id')}:{form.get('client_secret')}"
        if (client, form.get("grant_type"), form.get("scope")) == (f"{CLIENT}:{SECRET}", "client_credentials", SCOPE):
            self.server.tokens.add(token := secrets.token_hex())
            self.respond(200, json.dumps({"access_token": token, "token_type": "bearer", "expires_in": 3600}))
        else:
            self.respond(401, '{"error": "invalid_client"}')

    def forward(self, body: bytes) -> None:
        if b"add-snapshot" in body and self.server.before_commits:
            self.server.before_commits.pop()()
        url = self.server.target + self.path.replace("/tenant", "", 1)
        response = requests.request(self.command, url, data=body, headers={"Content-Type": "application/json"}, timeout=TIMEOUT)
        if not (response.ok and b"add-snapshot" in body and self.server.faults):
            self.respond(response.status_code, response.text)
        elif status := self.server.faults.pop():
            self.refuse(status)

    def refuse(self, status: int) -> None:
        self.respond(status, json.dumps({"error": {"code": status, "type": "GatewayException", "message": self.responses[status][0]}}))

    def respond(self, status: int, body: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body.encode())))
        # A coordinator that stops abandons its request.
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body.encode())
