"""A mock of one bucket in Google Cloud Storage's XML API, after its documentation.

The emulators fake-gcs-server and gcp-storage-emulator serve mainly the JSON API, and lack the XML API's multipart uploads and paged
listings. The mock checks a service account's self-signed token. It has no rate limits, versions or retention policies.
"""
from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import re
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

EMAIL = "ottla@example.invalid"
PART_BYTES_MIN = 5 << 20
#: A listing may return fewer objects than were asked for.
PAGE_MAX = 400
#: What precedes a SHA-256 digest in an RSA signature (RFC 8017, section 9.2).
DIGEST_INFO = bytes.fromhex("3031300d060960864801650304020105000420")


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


class RequestError(Exception):
    """Has the status and the error code of the response."""


@dataclass
class Blob:
    data: bytes
    generation: int = field(default_factory=lambda: time.time_ns() // 1000)

    def headers(self) -> dict[str, str]:
        return {"ETag": f'"{self.generation}"', "Last-Modified": formatdate(self.generation / 1e6, usegmt=True), "x-goog-generation": str(self.generation)}


def document(root: str, content: str) -> bytes:
    return f"<?xml version='1.0' encoding='UTF-8'?><{root}>{content}</{root}>".encode()


class Bucket:
    """The objects, and the requests for them."""

    def __init__(self, name: str) -> None:
        self.name, self.lock = name, threading.Lock()
        self.blobs: dict[str, Blob] = {}
        self.uploads: dict[tuple[str, str], dict[int, Blob]] = {}
        #: A fault: listings omit the objects whose names match this.
        self.unlisted: re.Pattern[str] | None = None

    def handle(self, method: str, name: str, query: dict[str, str], headers: dict[str, str], body: bytes) -> Response:
        if method == "GET" and not name and query.get("list-type") == "2":
            return self.list(query)
        if method == "POST" and "uploads" in query:
            upload = uuid.uuid4().hex
            self.uploads[name, upload] = {}
            return Response(200, document("InitiateMultipartUploadResult", f"<UploadId>{upload}</UploadId>"))
        if "uploadId" in query:
            return self.continue_upload(method, name, query, body)
        if not name or query or method == "POST":
            raise RequestError(400, "InvalidArgument")
        if method == "PUT":
            current = self.blobs[name].generation if name in self.blobs else 0
            if int(headers.get("x-goog-if-generation-match", current)) != current:
                raise RequestError(412, "PreconditionFailed")
            self.blobs[name] = Blob(body)
            return Response(200, headers=self.blobs[name].headers())
        if name not in self.blobs:
            raise RequestError(404, "NoSuchKey")
        if method == "DELETE":
            del self.blobs[name]
            return Response(204)
        return self.read(self.blobs[name], headers.get("range"))

    @staticmethod
    def read(blob: Blob, span: str | None) -> Response:
        if span is None:
            return Response(200, blob.data, blob.headers())
        first, last = map(int, span.removeprefix("bytes=").split("-"))
        if not (part := blob.data[first:last + 1]):
            raise RequestError(416, "InvalidRange")
        return Response(206, part, blob.headers() | {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(blob.data)}"})

    def list(self, query: dict[str, str]) -> Response:
        after = bytes.fromhex(query.get("continuation-token", "")).decode() or query.get("start-after", "")
        names = sorted(name for name in self.blobs if name.startswith(query.get("prefix", "")) and name > after)
        names = [name for name in names if not (self.unlisted and self.unlisted.search(name))]
        page, content = names[:min(int(query.get("max-keys", PAGE_MAX)), PAGE_MAX)], ""
        for name in page:
            blob = self.blobs[name]
            written = datetime.fromtimestamp(blob.generation / 1e6, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
            content += f"<Contents><Key>{escape(name)}</Key><LastModified>{written}</LastModified><Size>{len(blob.data)}</Size></Contents>"
        if page != names:
            content += f"<NextContinuationToken>{page[-1].encode().hex()}</NextContinuationToken>"
        return Response(200, document("ListBucketResult", f"<IsTruncated>{str(page != names).lower()}</IsTruncated>{content}"))

    def continue_upload(self, method: str, name: str, query: dict[str, str], body: bytes) -> Response:
        key = name, query["uploadId"]
        if (parts := self.uploads.get(key)) is None:
            raise RequestError(404, "NoSuchUpload")
        if method == "PUT":
            part = parts[int(query["partNumber"])] = Blob(body)
            return Response(200, headers={"ETag": part.headers()["ETag"]})
        if method == "DELETE":
            del self.uploads[key]
            return Response(204)
        named = [(int(part.findtext("PartNumber", "")), part.findtext("ETag")) for part in ElementTree.fromstring(body)]
        if named != sorted(named):
            raise RequestError(400, "InvalidPartOrder")
        if any(number not in parts or parts[number].headers()["ETag"] != tag for number, tag in named):
            raise RequestError(400, "InvalidPart")
        if any(len(parts[number].data) < PART_BYTES_MIN for number, _ in named[:-1]):
            raise RequestError(400, "InvalidArgument")
        blob = self.blobs[name] = Blob(b"".join(parts[number].data for number, _ in named))
        del self.uploads[key]
        return Response(200, document("CompleteMultipartUploadResult", f"<ETag>{blob.headers()['ETag']}</ETag>"), blob.headers())


def is_valid_token(authorization: str, modulus: int) -> bool:
    """Whether this is a current JWT of the service account, signed with RS256."""
    if not (token := re.fullmatch(r"Bearer ([\w-]+\.([\w-]+))\.([\w-]+)", authorization)):
        return False
    claims, signature = (base64.urlsafe_b64decode(part + "==") for part in (token[2], token[3]))
    padded = b"\0\1" + (b"\0" + DIGEST_INFO + hashlib.sha256(token[1].encode()).digest()).rjust(len(signature) - 2, b"\xff")
    is_signed = pow(int.from_bytes(signature, "big"), 65537, modulus) == int.from_bytes(padded, "big")
    return is_signed and json.loads(claims)["iss"] == EMAIL and json.loads(claims)["exp"] > time.time()


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, bucket: Bucket, modulus: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.bucket, self.modulus = bucket, modulus


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def log_message(self, *_: object) -> None:
        pass

    def handle(self) -> None:
        # The tests kill clients.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def respond(self, body: bytes) -> Response:
        url, bucket = urlsplit(self.path), self.server.bucket
        bucket_name, _, name = unquote(url.path[1:]).partition("/")
        if self.command in ("PUT", "POST") and "Content-Length" not in self.headers:
            raise RequestError(411, "MissingContentLength")
        if len(body) < int(self.headers.get("Content-Length", 0)):
            raise RequestError(400, "IncompleteBody")
        if not is_valid_token(self.headers.get("Authorization", ""), self.server.modulus):
            raise RequestError(401, "AuthenticationRequired")
        if bucket_name != bucket.name:
            raise RequestError(404, "NoSuchBucket")
        query, headers = dict(parse_qsl(url.query, keep_blank_values=True)), {key.lower(): value for key, value in self.headers.items()}
        with bucket.lock:
            return bucket.handle(self.command, name, query, headers, body)

    def serve(self) -> None:
        try:
            response = self.respond(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        except RequestError as error:
            status, code = error.args
            response = Response(status, document("Error", f"<Code>{code}</Code>"))
        self.send_response(response.status)
        for name, value in (response.headers | {"Content-Length": str(len(response.body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(response.body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve


@contextlib.contextmanager
def serve(bucket: Bucket, account_file: Path) -> Iterator[str]:
    """Writes the file of a new service account, and yields the bucket's address for `ottla.remote.store`."""
    key = subprocess.run(["openssl", "genrsa", "2048"], check=True, capture_output=True, text=True).stdout
    modulus = subprocess.run(["openssl", "rsa", "-noout", "-modulus"], input=key, check=True, capture_output=True, text=True).stdout
    account_file.write_text(json.dumps({"type": "service_account", "client_email": EMAIL, "private_key_id": "1", "private_key": key}))
    with Server(bucket, int(modulus.partition("=")[2], 16)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"gs://{bucket.name}?endpoint=http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
