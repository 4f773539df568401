"""Configuring, monitoring and inspecting one broker."""
import json

import fixtures as f
from machines import add_host, eventually
from scenario import Page, scenario


@scenario("running")
def configuration(page: Page) -> None:
    node = page.node
    node.configure(page.properties("Start a broker"))
    node.serve(page.span("serve -c"))
    assert "localhost:9092" in page.inline("cluster info")
    block = page.block("Change a broker config")
    assert "DYNAMIC_DEFAULT_BROKER_CONFIG" in block.through("config get")
    f.expect_config(node, "broker 1", "log.retention.ms", 3 * 86_400_000)
    block.finish()
    f.expect_config(node, "broker 1", "log.retention.ms", None)

    add_host(node.address, "kafka.example.com")
    node.restart(page.properties("Listeners and ports"))
    page.machine("client").run(page.span("doctor -b"))
    node.broker.stop()
    node.serve(page.block("Environment variables").take("serve"))
    f.expect_config(node, "broker 1", "auto.create.topics.enable", "false")


@scenario("running")
def lockout(page: Page) -> None:
    node = page.node
    node.configure(page.properties("Start a broker"))
    node.serve()
    node.run(f"ottla config set --broker default max.connections.per.ip.overrides=127.0.0.1:0,{node.address}:0")
    node.restart()
    node.run("ottla topic list --timeout 2s", 4)
    node.broker.stop()
    block = page.block("If a config locks you out")
    node.serve(block.take("serve"))
    block.finish()
    node.restart()
    node.run("ottla topic list")


@scenario("running")
def ipv6(page: Page) -> None:
    page.node.configure(page.properties("Start a broker"), page.properties("IPv6"))
    page.node.serve()
    assert "::1" in page.inline("cluster info", "IPv6")


@scenario("logging")
def request_logger(page: Page) -> None:
    node = page.node
    node.configure(page.properties("running#Start a broker"))
    node.serve(page.span("server.log"))
    block = page.block("Change log levels")
    describe = block.take("--describe")
    assert "kafka.request.logger=DEBUG" in node.run(describe)
    node.run("ottla topic list -X client.id=logged-client")
    eventually(lambda: "logged-client" in (node.home / "server.log").read_text())
    block.finish()
    assert "kafka.request.logger=INFO" in node.run(describe)


@scenario("monitoring")
def endpoints(page: Page) -> None:
    f.single(page)
    block = page.block("Monitoring")
    assert "not draining" in block.through("readyz")
    assert "ottla_build_info" in block.finish()


@scenario("compatibility")
def apis(page: Page) -> None:
    f.single(page)
    assert "ShareFetch" in page.paste("Compatibility")


@scenario("formats")
def log_stat(page: Page) -> None:
    f.create_orders(f.single(page))
    assert "orders" in page.paste("Storage formats")


@scenario("troubleshooting")
def corruption(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    assert page.paste("Troubleshooting").splitlines()[-1] == "healthy"
    node.broker.stop()
    page.paste("Check logs for")
    node.run("printf damage | dd of=/var/lib/ottla/orders-0/00000000000000000000.log bs=1 seek=62 conv=notrunc")
    page.block("Check logs for").through("verify", 3)


@scenario("testing")
def without_a_helper(page: Page) -> None:
    broker = page.node.spawn(page.span("--exit-with-parent"))
    broker.runs_until(lambda: broker.stdout.endswith("\n"))
    page.node.run(f"curl -fsS -H 'Content-Type: application/json' -d '{{}}' {json.loads(broker.stdout)['control']}/seen")
    # This kills only the shell that started it.
    broker.child.kill()
    eventually(lambda: page.node.run("ss -Hltn"), "")
