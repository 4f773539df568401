"""The layouts for two and four replicas."""
import fixtures as f
from machines import Machine, eventually
from scenario import Page, scenario

CONTROLLERS = "controller.quorum.bootstrap.servers=controller1:9093,controller2:9093,controller3:9093"


def expect_writes_without(node: Machine, lost: list[Machine]) -> None:
    f.wait_until_healthy(node)
    for one in lost:
        one.kill()
    node.run("seq 150 159 | ottla produce orders --timeout 60s")
    eventually(lambda: f.orders(node), list(range(160)))


@scenario("even-replicas")
def two_brokers(page: Page) -> None:
    node, second, controller = f.configure_nodes(page)
    controller.run("rm server.properties")
    controller.configure(page.properties("Two brokers"))
    controller.start()
    f.start_all([node, second])
    f.create_orders(node)
    assert [sorted(one["replicas"]) for one in f.partitions(node)] == [[1, 2]] * 3
    expect_writes_without(node, [second])
    eventually(lambda: "one_current_copy" in node.run("ottla cluster health --format json", 3))


@scenario("even-replicas")
def two_data_centres(page: Page) -> None:
    settings = page.properties("Two data centres")
    brokers = f.configure_nodes(page, "process.roles=broker", CONTROLLERS, settings, count=4)
    for broker, rack in zip(brokers, "aabb", strict=True):
        broker.configure(f"broker.rack={rack}")
    dedicated = page.properties("clusters#Dedicated controllers")
    controllers = [page.machine(f"controller{number}") for number in range(1, 4)]
    for number, (controller, rack) in enumerate(zip(controllers, "abc", strict=True), 1):
        own = dedicated.replace("=101", f"=10{number}").replace("://controller1", f"://controller{number}")
        controller.configure(own, settings, "default.replication.factor=4", f"broker.rack={rack}")
        controller.start()
    f.start_all(brokers)
    f.create_orders(page.node)
    assert [sorted(one["replicas"]) for one in f.partitions(page.node)] == [[1, 2, 3, 4]] * 3
    expect_writes_without(page.node, [*brokers[2:], controllers[1]])
