"""An Iceberg table's status and queries in the console."""
from __future__ import annotations

from playwright.sync_api import expect
from stage import READ_CLIPBOARD, Stage, until


def iceberg_table(stage: Stage) -> None:
    """The tab exists only with a table, and shows a bad record and a gap, as the risks do."""
    broker = stage.broker()
    stage.run(broker, "produce", "orders", stdin='{"id": 1}\nnot JSON\n')
    page = stage.page(f"{broker.link}#/topics/orders")
    tab = page.get_by_role("link", name="Iceberg")
    expect(page.get_by_role("link", name="Partitions")).to_be_visible()
    expect(tab).to_have_count(0)

    stage.run(broker, "topic", "set", "orders", "ottla.iceberg.mode=json", "ottla.iceberg.lag.ms=500")
    tab.click()
    for text in ("kafka.orders", "Current", "Lag in records0", "Rows2", "Error rows1"):
        expect(page.get_by_role("region", name="Table")).to_contain_text(text)
    for engine in ("DuckDB", "PyIceberg", "Spark", "Trino", "ClickHouse"):
        expect(page.get_by_role("region", name=engine)).to_contain_text(broker.ready["iceberg_catalog"])
    spark = page.get_by_role("region", name="Spark")
    spark.get_by_role("button", name="Copy").click()
    until("the copied query", lambda: page.evaluate(READ_CLIPBOARD) == spark.locator("pre").text_content())

    stage.run(broker, "topic", "set", "orders", "ottla.iceberg.mode=off")
    expect(page.get_by_text("This topic has no table")).to_be_visible()
    stage.run(broker, "produce", "orders", stdin="{}\n{}\n{}\n")
    stage.run(broker, "topic", "trim", "orders", "--before", "4", "--yes")
    stage.run(broker, "topic", "set", "orders", "ottla.iceberg.mode=json")
    gap = "offsets 2 to 3: 2 were deleted"
    expect(page.get_by_role("region", name="Gaps")).to_contain_text(gap)
    stage.accessible(page)
    page.get_by_role("link", name="Brokers").click()
    for text in (gap, "Note: Iceberg table of orders: rows with _kafka_error: 1"):
        expect(page.get_by_role("region", name="Risks")).to_contain_text(text)


TABLE_FLOWS = [iceberg_table]
