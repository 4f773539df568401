"""The `ottla bench` commands. A quota keeps them from taking every core and gigabytes of memory, so their figures mean nothing."""
import fixtures as f
from machines import Machine, eventually
from scenario import Page, scenario


def limit(node: Machine, rate: str) -> None:
    node.run(f"ottla quota set --client-id '*' produce={rate}")


def expect_results(node: Machine, output: str, count: int) -> None:
    assert output.count("P99") >= count, output
    eventually(lambda: [name for name in node.column("topic list", "name") if name.startswith("ottla-bench")], [])


@scenario("records")
def workloads(page: Page) -> None:
    node = f.single(page)
    limit(node, "10MiB")
    expect_results(node, page.paste("Run a performance test"), 3)


@scenario("performance")
def compressed(page: Page) -> None:
    node = f.single(page)
    limit(node, "10MiB")
    expect_results(node, page.inline("bench produce --compression"), 1)


@scenario("production")
def hardware(page: Page) -> None:
    node = f.cluster(page)[0]
    limit(node, "1MiB")
    expect_results(node, page.paste("Sizing"), 1)
