"""A mirror's lag and failures, in the console and in health."""
from __future__ import annotations

import re
import subprocess
from pathlib import Path
from urllib.request import urlopen

from playwright.sync_api import expect
from stage import Stage


def mirrors(stage: Stage) -> None:
    """The page exists only with a mirror, and follows a pause, a recreated topic and the loss of the source."""
    source = stage.broker()
    for topic in ("orders", "payments"):
        stage.run(source, "produce", topic, stdin="one\ntwo\n")
    Path(stage.folder.name, "old.properties").write_text(f"bootstrap.servers={source.bootstrap}\n")
    broker = stage.broker(f"ottla.mirror.config.dir={stage.folder.name}", "ottla.mirror.sync.interval.ms=200", brokers=3)
    page = stage.page(broker.link)
    expect(page.get_by_role("heading", name="Ready")).to_be_visible()
    expect(page.get_by_role("link", name="Mirrors")).to_have_count(0)

    stage.run(broker, "mirror", "create", "old")
    page.reload()
    page.get_by_role("link", name="Mirrors").click()
    mirror = page.get_by_role("region", name="Mirror old")
    orders, payments = (page.get_by_role("row").filter(has_text=topic) for topic in ("orders", "payments"))
    expect(mirror).to_contain_text(re.compile("2 topics.*Lag in records: 0;"))
    expect(mirror).to_contain_text(f"at {source.bootstrap}")
    assert re.search(r"Mirror of orders\n.*\nold +mirroring +0 ", stage.run(broker, "topic", "describe", "orders"))

    stage.run(broker, "mirror", "pause", "old", "payments")
    expect(mirror).to_contain_text("payments-0: paused")
    stage.run(source, "topic", "delete", "payments", "--yes")
    stage.run(source, "produce", "payments", stdin="other\n")
    stage.run(broker, "mirror", "resume", "old")
    expect(payments).to_contain_text("1 partition stopped")
    (problem,) = (one for one in broker.ask("mirrors")[1]["mirrors"][0]["problems"] if one.get("partitions") == [["payments", 0]])
    expect(mirror).to_contain_text(problem["cause"].replace("`", ""))
    stage.accessible(page)
    health = subprocess.run([stage.ottla, "cluster", "health", "-b", broker.bootstrap], capture_output=True, text=True, check=False)
    assert health.returncode == 3 and problem["cause"] in health.stdout and problem["fix"] in health.stdout, health
    stage.run(broker, "broker", "may-stop", "1", "--wait")
    urlopen(f"{broker.http}/readyz", timeout=60).close()

    orders.get_by_role("link").click()
    page.get_by_role("link", name="mirror old").click()
    expect(page.get_by_role("searchbox", name="Find a topic")).to_have_value("orders")
    source.stop()
    expect(orders).to_contain_text(re.compile("■.*unknown"))


def mirrored_group(stage: Stage) -> None:
    """A copied group's page advises starting its consumers only after the promotion."""
    source = stage.broker()
    stage.run(source, "produce", "orders", stdin="one\ntwo\n")
    stage.run(source, "group", "seek", "app", "--topic", "orders", "--to", "1", "--yes")
    Path(stage.folder.name, "old.properties").write_text(f"bootstrap.servers={source.bootstrap}\n")
    broker = stage.broker(f"ottla.mirror.config.dir={stage.folder.name}", "ottla.mirror.sync.interval.ms=200")
    stage.run(broker, "mirror", "create", "old")
    page = stage.page(broker.link)
    page.get_by_role("navigation").get_by_role("link", name="Groups").click()
    page.get_by_role("link", name="app", exact=True).click()
    expect(page.get_by_role("main")).to_contain_text("A mirror copies this group's offsets")
    stage.run(broker, "mirror", "promote", "old")
    expect(page.get_by_role("main")).to_contain_text("Start the application with this group.id")


MIRROR_FLOWS = [mirrors, mirrored_group]
