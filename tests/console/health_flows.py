"""The cluster's risks, moves, broker states and graphs."""
from __future__ import annotations

import re
import shlex

from playwright.sync_api import expect
from stage import Stage, until


def cluster_health(stage: Stage) -> None:
    """The overview leads to a risk, its command starts a move, and the page follows states and traffic."""
    broker = stage.broker(brokers=3)
    stage.run(broker, "topic", "create", "fragile", "--assignment", "1")
    page = stage.page(broker.link)
    expect(page.get_by_role("heading", name=re.compile(r"Ready, with \d+ risk"))).to_be_visible()
    page.get_by_role("link", name=re.compile(r"See \d+ risk")).click()
    risk = page.get_by_role("region", name="Risks").get_by_role("listitem").filter(has_text="fragile: 1 partition with one replica")
    fix = shlex.split(risk.locator("code").last.inner_text())[1:]

    traffic = page.get_by_role("img", name=re.compile(r"Broker 1, In: [1-9]"))

    def shows_traffic() -> bool:
        stage.run(broker, "produce", "fragile", stdin="x" * 10_000 + "\n")
        return traffic.locator("polyline[points*=' ']").count() > 0

    until("a line in the traffic graph", shows_traffic)

    # The throttle keeps the move running.
    stage.run(broker, "produce", "fragile", stdin=("x" * 500_000 + "\n") * 6)
    stage.run(broker, "config", "set", "--broker", "3", "follower.replication.throttled.rate=1000")
    stage.run(broker, "config", "set", "--topic", "fragile", "follower.replication.throttled.replicas=*")
    stage.run(broker, *fix)
    stage.run(broker, "broker", "drain", "2", "--maintenance")
    expect(page.get_by_role("region", name="Moves")).to_contain_text("manual reassignment")
    expect(page.locator(".load").filter(has_text="Broker 2")).to_contain_text("maintenance")
    memory = page.get_by_role("region", name="Memory").locator(".memory").filter(has_text="Broker 3")
    expect(memory).to_contain_text(re.compile(r"state [1-9].*clients.*replication.*background.*unaccounted \d", re.DOTALL))
    stage.accessible(page)
    stage.run(broker, "config", "unset", "--topic", "fragile", "follower.replication.throttled.replicas")
    expect(risk).to_have_count(0)


def single_broker_risks(stage: Stage) -> None:
    """The topics of a single broker share one risk, as in `ottla cluster health`."""
    broker = stage.broker()
    stage.run(broker, "topic", "create", "a", "b", "c")
    page = stage.page(broker.link)
    page.get_by_role("link", name="See 2 risks", exact=True).click()
    expect(page.get_by_role("region", name="Risks").get_by_role("listitem")).to_contain_text(["All topics: one replica", "only 1 voter"])


def total_outage(stage: Stage) -> None:
    """The overview leads with what stops clients, not with the first broker that is down."""
    broker = stage.broker(brokers=3, control=True)
    stage.run(broker, "topic", "create", *(f"t{number}:2:3" for number in range(7)))
    stage.run(broker, "produce", "t0", stdin="unread\n")
    stage.run(broker, "group", "seek", "billing", "--topic", "t0", "--to", "start", "--yes")
    page = stage.page(broker.link)
    expect(page.get_by_role("heading", name="Ready")).to_be_visible()
    group = page.get_by_role("row").filter(has_text="billing")
    expect(group).to_contain_text("1 · oldest")
    for node in (2, 3):
        broker.control("broker", broker=node, act="kill")
    expect(page.get_by_role("heading", name=re.compile(r"No controller; \d+ partitions offline"))).to_be_visible(timeout=60_000)
    expect(page.locator(".figures")).to_contain_text("1 of 3")
    expect(page.get_by_role("row").filter(has_text="t0")).to_contain_text("2 offline", timeout=60_000)
    expect(page.get_by_text(re.compile(r"and \d+ other topics"))).to_be_visible()
    # The heading and the figure both count the partitions of internal topics.
    total = page.locator(".figures div").filter(has_text=re.compile(r"Partitions \(\d+ internal\)")).locator("dd").inner_text()
    expect(page.get_by_role("heading", name=f"No controller; {total} partitions offline")).to_be_visible()
    expect(group).to_contain_text(re.compile("Empty, stale.*at least 1"))
    expect(page.get_by_text("groups may be missing")).to_be_visible()
    _, topics = broker.ask("topics", {"find": "t0"})
    assert [(row["bytes"], row["rate"]) for row in topics["rows"]] == [(None, None)], topics


def advertised_addresses(stage: Stage) -> None:
    """Clients get the advertised address, not the bound one, and that of more than one broker."""
    broker = stage.broker("listeners=PLAINTEXT://127.0.0.1:0", "advertised.listeners=PLAINTEXT://[::1]:19092")
    assert broker.ask("session")[1]["bootstrap"] == "[::1]:19092"
    cluster = stage.broker(brokers=3)
    until("three addresses", lambda: cluster.ask("session")[1]["bootstrap"] == cluster.bootstrap)


def manual_wording(stage: Stage) -> None:
    """Headings, counts and buttons use the manual's words."""
    broker = stage.broker(brokers=3)
    stage.run(broker, "produce", "t", "-H", "trace=7", stdin="match\n" * 150)
    stage.run(broker, "group", "seek", "billing", "--topic", "t", "--to", "end", "--yes")
    page = stage.page(f"{broker.link}#/topics/t?find=match")
    expect(page.get_by_role("button", name="Continue").first).to_be_visible()
    for name in ("Partition", "Offset"):
        expect(page.get_by_role("columnheader", name=name, exact=True)).to_be_visible()
    page.locator(".records [data-row]").first.click()
    expect(page.get_by_role("heading", name="Headers").locator("+ dl")).to_contain_text("trace")
    page.goto(f"{broker.link}#/groups/billing")
    expect(page.get_by_role("heading", name="Status", exact=True)).to_be_visible()

    _, brokers = broker.ask("brokers")
    for behind, voter in enumerate(brokers["quorum"]["voters"]):
        voter["behind"] = behind
    page.route("**/api/live", lambda route: route.abort())  # The page then polls.
    page.route("**/api/brokers", lambda route: route.fulfill(json=brokers))
    page.goto(f"{broker.link}#/brokers")
    quorum = page.get_by_role("heading", name="Controller quorum").locator("+ p")
    expect(quorum).to_contain_text(re.compile("1 entry behind.*2 entries behind"))


HEALTH_FLOWS = [cluster_health, single_broker_risks, total_outage, advertised_addresses, manual_wording]
