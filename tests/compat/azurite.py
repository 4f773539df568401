"""Azurite, Microsoft's emulator of Azure Storage, with one account and one empty container."""
from __future__ import annotations

import base64
import contextlib
import hmac
import http.client
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from email.utils import formatdate
from pathlib import Path

from support.server import Server
from support.tools import exclusive, need_toolchain

VERSION = "3.37.0"
ACCOUNT = "ottla"
KEY = base64.b64encode(b"not-a-secret").decode()
CREDENTIALS = {"AZURE_STORAGE_ACCOUNT_KEY": KEY}
#: Azurite imports this for its telemetry, which is off here. Version 3 would triple the installation's time.
OVERRIDES = {"applicationinsights": "2.9.8"}


@exclusive
def install_azurite(cache: Path) -> Path:
    """The script of the blob service, installed once."""
    home = cache / f"npm-azurite-{VERSION}"
    if not (home / ".complete").exists():
        need_toolchain("node", "npm")
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir(parents=True)
        (home / "package.json").write_text(json.dumps({"dependencies": {"azurite": VERSION}, "overrides": OVERRIDES}))
        options = ["--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts", "--loglevel=error"]
        subprocess.run(["npm", "install", "--prefix", home, *options], check=True, stdout=sys.stderr)
        (home / ".complete").touch()
    return home / "node_modules/azurite/dist/src/blob/main.js"


def create_container(port: int, container: str) -> bool:
    """Returns whether the server has answered, and fails if it refuses."""
    headers, path = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}, f"/{ACCOUNT}/{container}"
    # A Shared Key signature covers eleven standard headers, which this request lacks.
    signed = ["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items()), f"/{ACCOUNT}{path}", "restype:container"]
    signature = base64.b64encode(hmac.digest(base64.b64decode(KEY), "\n".join(signed).encode(), "sha256")).decode()
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        try:
            connection.request("PUT", f"{path}?restype=container", headers=headers | {"Authorization": f"SharedKey {ACCOUNT}:{signature}"})
        except ConnectionRefusedError:
            return False
        response = connection.getresponse()
        assert response.status == 201, response.read()
    return True


@contextlib.contextmanager
def serve(cache: Path, folder: Path, container: str) -> Iterator[str]:
    """Yields the container's address for `ottla.remote.store`."""
    command = ["env", f"AZURITE_ACCOUNTS={ACCOUNT}:{KEY}", "node", str(install_azurite(cache)), "--disableTelemetry", "--silent"]
    command += ["--blobHost", "127.0.0.1", "--blobPort", "{port}", "--location", "{dir}"]
    with Server(command, folder / "azurite", probe=lambda port: create_container(port, container)) as server:
        yield f"az://{container}?account={ACCOUNT}&endpoint=http://{server.bootstrap}/{ACCOUNT}"
