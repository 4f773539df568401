"""The page of clients, and a topic's writers and readers."""
from __future__ import annotations

from confluent_kafka import Consumer, Producer
from playwright.sync_api import Page, expect
from stage import Stage, until

MARKUP = "<img src=x onerror=alert(1)>"


def check_layouts(stage: Stage, page: Page, name: str) -> None:
    """The page is accessible in light and dark, and fits a phone."""
    for width in (1280, 375):
        page.set_viewport_size({"width": width, "height": 800})
        stage.accessible(page)
        assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width} pixels"
        for scheme in ("light", "dark") if stage.shows else ():
            page.emulate_media(color_scheme="dark" if scheme == "dark" else "light")
            page.screenshot(path=stage.shown(f"{name}-{width}-{scheme}"))
    page.set_viewport_size({"width": 1280, "height": 800})


def connected_clients(stage: Stage) -> None:
    """Applications appear with their trouble, their names stay text, and a broker that is down is named."""
    broker = stage.broker(brokers=3, control=True)
    stage.run(broker, "topic", "create", "orders:3:3", "other")
    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": MARKUP, "acks": 1, "log_level": 0})
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "client.id": "invoices-7", "group.id": "billing",
                         "auto.offset.reset": "earliest", "enable.auto.commit": False, "log_level": 0})
    try:
        producer.produce("orders", b"one")
        assert producer.flush(30) == 0
        consumer.subscribe(["orders"])
        until("the record", lambda: consumer.poll(0.1) is not None)

        page = stage.page(f"{broker.link}#/topics/orders")
        page.get_by_role("navigation", name="orders").get_by_role("link", name="Clients").click()
        writers, readers = (page.get_by_role("table", name=name).locator("tbody tr") for name in ("Writers", "Readers"))
        expect(writers).to_contain_text([MARKUP])
        expect(writers).to_contain_text("Writes to orders with acks=1")
        expect(readers).to_contain_text(["invoices-7"])
        expect(readers.get_by_role("link", name="billing")).to_be_visible()
        assert page.locator("main img").count() == 0
        check_layouts(stage, page, "topic-clients")

        page.get_by_role("navigation", name="Pages").get_by_role("link", name="Clients").click()
        rows = page.get_by_role("table", name="Clients").locator("tbody tr")
        expect(rows).to_contain_text([MARKUP, "invoices-7"])
        rows.first.locator("summary").click()
        expect(rows.first.get_by_role("link", name="orders")).to_be_visible()
        expect(rows.first).to_contain_text("confluent-kafka-python")
        check_layouts(stage, page, "clients")
        page.get_by_role("searchbox", name="Group").fill("billing")
        expect(rows).to_have_count(1)
        expect(rows).to_contain_text("invoices-7")
        page.get_by_role("searchbox", name="Topic").fill("other")
        expect(page.get_by_text("No client matches these exact names.")).to_be_visible()
    finally:
        consumer.close()
    broker.control("broker", broker=3, act="kill")
    expect(page.get_by_text("Broker 3 did not answer")).to_be_visible()
    expect(page.get_by_text("on the brokers that answered")).to_be_visible()


CLIENT_FLOWS = [connected_clients]
