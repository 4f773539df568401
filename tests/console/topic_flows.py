"""The cluster's name, internal topics, and a topic's ACLs."""
from __future__ import annotations

from client_flows import MARKUP, check_layouts
from many import commit_for
from playwright.sync_api import expect
from stage import Stage

OFFSETS = "__consumer_offsets"
USERS = (
    "listeners=SASL_PLAINTEXT://localhost:0", "sasl.enabled.mechanisms=PLAIN", "inter.broker.listener.name=SASL_PLAINTEXT",
    'listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required user_root="root" user_ann="ann";',
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root",
)


def internal_topics(stage: Stage) -> None:
    """They are marked, and deleting one needs its name and consent. Without a name, the header shows the cluster id."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "orders")
    commit_for(broker.bootstrap, ["billing"], "orders")
    page = stage.page(f"{broker.link}#/topics?find=er")
    expect(page.get_by_role("banner")).to_contain_text(broker.ask("session")[1]["cluster"])
    expect(page.get_by_text("1 topic", exact=True)).to_be_visible()
    page.get_by_label("Show internal topics").check()
    expect(page.get_by_text("2 topics", exact=True)).to_be_visible()
    expect(page.locator("tbody th")).to_have_text([f"{OFFSETS} internal", "orders"])
    check_layouts(stage, page, "internal-topics")
    for name in (OFFSETS, "__transaction_state", "__share_group_state"):
        for args in ({}, {"typed_name": name}, {"typed_name": name.upper(), "accepts_loss": True}):
            status, said = broker.ask("change/delete-topic", {"name": name, **args})
            assert (status, said["error"]["code"]) == (409, "CONSENT_NEEDED"), said

    page.goto(f"{broker.link}#/topics/{OFFSETS}?tab=acls")
    expect(page.get_by_text("internal", exact=True)).to_be_visible()
    expect(page.get_by_text("Authorization is disabled")).to_be_visible()
    page.get_by_role("link", name="Settings").click()
    page.get_by_label("Find a setting").fill("cleanup")
    expect(page.get_by_text("committed offsets. Consumers then start")).to_be_visible()
    page.get_by_label("Type its name").fill(OFFSETS)
    button = page.get_by_role("button", name=f"Delete {OFFSETS}")
    expect(button).to_be_disabled()
    page.get_by_label("I accept this loss").check()
    check_layouts(stage, page, "delete-internal-topic")
    with page.expect_response("**/change/delete-topic") as deleted:
        button.click()
    assert deleted.value.ok, deleted.value.text()
    assert broker.ask("change/delete-topic", {"name": "orders"})[0] == 200


def topic_acls(stage: Stage) -> None:
    """A topic's page has the ACLs that apply to it, for a viewer who may list ACLs. The cluster's name stays text."""
    broker = stage.broker(*USERS, f"ottla.console.cluster.name={MARKUP}")
    cookie = broker.signed_in("root", "root")
    assert broker.ask("change/create-topic", {"name": "orders"}, Cookie=cookie)[0] == 200
    for acl in ({"name": "orders"}, {"name": "ord", "pattern": "PREFIXED", "principal": MARKUP, "permission": "DENY"}, {"name": "*"},
                {"name": "ord"}, {"name": "orders-eu", "pattern": "PREFIXED"}, {"name": "orders", "resource": "GROUP"}):
        assert broker.ask("change/grant", {"principal": "ann", "operation": "READ", "resource": "TOPIC", **acl}, Cookie=cookie)[0] == 200
    page = stage.page(f"{broker.link}#/topics/orders?tab=acls")

    def sign_in(name: str) -> None:
        page.get_by_label("Name").fill(name)
        page.get_by_label("Password").fill(name)
        page.get_by_role("button", name="Sign in").click()

    sign_in("root")
    table = page.get_by_role("table", name="ACLs")
    expect(table.locator("code")).to_have_count(3)
    assert sorted(table.locator("code").all_inner_texts()) == ["*", "orders", "ord…"]
    expect(table.locator("tr", has_text="may not")).to_contain_text(MARKUP)
    expect(page.get_by_role("banner")).to_contain_text(MARKUP)
    expect(page).to_have_title(f"orders · {MARKUP} · Ottla")
    assert page.locator("img").count() == 0
    check_layouts(stage, page, "topic-acls")
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    sign_in("ann")
    expect(page.get_by_role("alert")).to_contain_text("CLUSTER_AUTHORIZATION_FAILED")
    expect(table).to_have_count(0)


TOPIC_FLOWS = [internal_topics, topic_acls]
