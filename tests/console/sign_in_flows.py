"""Flows about `ottla serve` and signing in: the key, wrong passwords, and what a user without permissions sees."""
from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import expect
from stage import Stage, until

USERS = (
    "listeners=SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN", "inter.broker.listener.name=SASL_PLAINTEXT",
    'listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_root="root" user_ann="ann";',
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root",
    "connection.failed.authentication.delay.ms=1",
)


def server_needs_key(stage: Stage) -> None:
    """A request through a plain proxy on the same machine looks local, so a server trusts no request without the key."""
    log = Path(stage.folder.name) / "key.log"
    broker = stage.server(log, "listeners=PLAINTEXT://127.0.0.1:0")
    for headers in ({}, {"Origin": "", "Sec_Fetch_Site": "same-origin"}):
        status, said = broker.ask("change/create-topic", {"name": "t"}, **headers)
        assert status == 401, (status, said)
    page = stage.page(broker.link)
    expect(page.get_by_role("heading", name="Open the link from the log")).to_be_visible()
    page.goto(broker.ready["console"])
    expect(page.get_by_role("heading", name="Ready")).to_be_visible()
    assert broker.ask("sign-in", {"key": broker.ready["console"].split("key=")[1]})[0] == 403
    following = until("the next link", lambda: re.search(r"next link ends with /console/#/\?key=(\w+)", log.read_text()))
    assert broker.ask("sign-in", {"key": following[1]})[0] == 200


def wrong_passwords(stage: Stage) -> None:
    """Each failure is logged, the user still gets in, and only those who may see ACLs see super.users."""
    log = Path(stage.folder.name) / "passwords.log"
    broker = stage.server(log, *USERS)
    for _ in range(6):
        assert broker.ask("sign-in", {"name": "root", "secret": "guess"})[0] == 403
    until("six warnings", lambda: len(re.findall(r"sign-in failed.*127\.0\.0\.1.*root", log.read_text())) == 6)
    assert "guess" not in log.read_text()
    for user, expected in (("root", ["User:root"]), ("ann", [])):
        assert broker.ask("access", Cookie=broker.signed_in(user, user))[1]["super_users"] == expected


SIGN_IN_FLOWS: list[Callable[[Stage], None]] = [server_needs_key, wrong_passwords]
