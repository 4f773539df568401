"""Setting up and changing a cluster."""
import re

import fixtures as f
from machines import eventually
from scenario import Page, scenario


@scenario("clusters")
def three_nodes_and_a_fourth(page: Page) -> None:
    node, second, third, fourth = f.configure_nodes(page, count=4)
    for one in (node, second, third):
        one.start(page.span("serve", "Set up three nodes"))
    block = page.block("Set up three nodes", 1)
    block.repeat("broker list", until=lambda output: output.count(":9092") == 3)
    block.finish()
    assert [sorted(one["replicas"]) for one in f.partitions(node)] == [[1, 2, 3]] * 3
    f.fill_orders(node)
    assert page.paste("Check the cluster's health").splitlines()[-1] == "healthy"

    block = page.block("Maintenance")
    block.through("maintain")
    eventually(lambda: f.broker(node, 2)["leaders"], 0)
    second.restart()
    assert f.broker(node, 2)["state"] != "active"
    block.finish()
    eventually(lambda: f.broker(node, 2)["state"], "active")

    fourth.serve(page.span("serve", "Add a broker"))
    f.wait_for_brokers(node, 4)
    eventually(lambda: f.broker(node, 4)["replicas"] > 0)
    node.run("ottla broker remove 4")
    page.inline("broker resume 4")
    eventually(lambda: f.broker(node, 4)["state"], "active")
    page.paste("Remove (decommission)")
    eventually(lambda: f.broker(node, 4)["replicas"], 0)
    fourth.broker.stop()
    eventually(lambda: node.column("broker list", "id"), [1, 2, 3])
    assert f.orders(node) == f.ORDERS


@scenario("clusters")
def one_machine(page: Page) -> None:
    page.paste("Run a cluster on one machine")
    f.wait_for_brokers(page.node, 3)
    eventually(lambda: f.voters(page.node), [1, 2, 3])
    f.create_orders(page.node)
    page.node.run("ottla topic create exposed --assignment 1:2")
    eventually(lambda: page.inline("may-stop 2 --partitions").split()[4:7], ["exposed", "1", "offline"])
    page.inline("kill ")
    eventually(lambda: f.broker(page.node, 2)["liveness"] != "up")
    assert f.orders(page.node) == f.ORDERS


@scenario("clusters")
def dedicated_controllers(page: Page) -> None:
    properties = page.properties("Dedicated controllers")
    [node] = f.configure_nodes(page, "process.roles=broker", *re.findall(r"controller\.quorum.*", properties), count=1)
    controllers = [page.machine(f"controller{number}") for number in range(1, 5)]
    for number, controller in enumerate(controllers, 1):
        controller.configure(properties.replace("=101", f"=10{number}").replace("://controller1", f"://controller{number}"))
    for controller in controllers[:3]:
        controller.start()
    node.serve()
    eventually(lambda: f.voters(node), [101, 102, 103])
    controllers[3].start()
    eventually(lambda: 104 in [one["node"] for one in node.items("cluster quorum")[0]["replicas"]])
    page.paste("Add or remove a controller")
    eventually(lambda: f.voters(node), [102, 103, 104])
    controllers[0].broker.stop()
    f.create_orders(node)


@scenario("clusters")
def racks_and_disks(page: Page) -> None:
    node = f.cluster(page, "log.retention.check.interval.ms=1000")[0]
    node.restart(page.properties("Rack awareness"), page.properties("Add a data directory"))
    eventually(lambda: f.broker(node, 1)["rack"], "zone-a")
    f.wait_until_healthy(node)
    assert "/var/lib/ottla" in page.paste("Add a data directory")
    block = page.block("Move a replica to another")
    block.repeat("--verify", until=lambda output: "completed" in output and "in progress" not in output)
    block.finish()
    eventually(lambda: [one["directory"] for one in node.items("partition dirs orders --broker 1") if one["partition"] == 0], ["/mnt/disk2/ottla"])
    assert f.orders(node) == f.ORDERS
    page.paste("Cordon a log directory")
    node.run("ottla topic create later --partitions 6")
    eventually(lambda: node.column("partition dirs later --broker 1", "directory"), ["/var/lib/ottla"] * 6)
    page.inline("--before end")
    eventually(lambda: f.orders(node), [])
    eventually(lambda: node.run("find /var/lib/ottla /mnt/disk2 -path '*/orders-?/*.log' -size +0"), "")


@scenario("balancing")
def by_hand(page: Page) -> None:
    node = f.cluster(page, count=4)[0]
    assert "node4:9092" in page.paste("Balancing and")
    page.paste("Pause or tune")
    f.expect_config(node, "broker 1", "ottla.balance", "off")
    f.expect_config(node, "broker 1", "ottla.balance.bytes.per.second", 10 << 20)
    eventually(lambda: node.items("partition moves"), [])

    for heading in ("Place partitions", "Throttle"):
        node.run("ottla partition move orders --to 1,2,3 --wait")
        page.paste(heading)
        eventually(lambda: f.partitions(node)[0]["replicas"], [4, 1, 2])
    f.expect_config(node, "broker 4", "follower.replication.throttled.rate", 10 << 20)
    f.expect_config(node, "topic orders", "follower.replication.throttled.replicas", "*")

    # This move is too slow to finish before it is cancelled.
    node.run("ottla config set --broker default follower.replication.throttled.rate=1024")
    node.run("head -c 8M /dev/urandom | base64 -w 10000 | ottla produce orders --partition 1; ottla partition move orders:1 --to 4,1,2")
    assert "orders" in page.inline("partition cancel")
    eventually(lambda: sorted(f.partitions(node)[1]["replicas"]), [1, 2, 3])
    page.paste("Throttle", 1)
    eventually(lambda: "throttled" in node.run("ottla config list --broker 4 --non-default; ottla config list --topic orders --non-default"), False)

    page.paste("Change a partition's leader")
    eventually(lambda: f.partitions(node)[0]["leader"], 2)
    node.run("ottla topic create uneven --partitions 8; ottla partition move uneven --to 1,2,3 --wait")
    page.paste("Rebalance by hand")
    eventually(lambda: any(4 in one["replicas"] for one in f.partitions(node, "uneven")))


@scenario("upgrades")
def features_of_new_clusters(page: Page) -> None:
    node = f.cluster(page, "ottla.balance=off", "ottla.witness.enable=false")[0]
    page.paste("Check the replicas")
    assert "0.6.0" in page.paste("Finalize")
    node.run("ottla topic create pair --assignment 2,3")
    eventually(lambda: "witness_off" in node.run("ottla cluster health --format json", 0, 3))
    page.paste("Switch on witnesses")
    eventually(lambda: node.run("ottla broker may-stop 2 --partitions", 0, 3).count("pair"), 0)
    page.paste("Switch on automatic")
    eventually(lambda: node.column("cluster health", "mode"), ["on"])
    node.run("kafka-features --bootstrap-server localhost:9092 disable --feature share.version")
    block = page.block("Clusters created before")
    block.repeat("describe", until=lambda output: bool(re.search(r"share\.version.*FinalizedVersionLevel: 2", output)))
    block.finish()


@scenario("production")
def checklist(page: Page) -> None:
    node = f.cluster(page)[0]
    eventually(lambda: node.column("cluster health", "risks"), [[]])
    assert "node3:9092" in page.paste("Production checklist")
    node.run("ottla topic create risky --replicas 1")
    strict = page.block("Production checklist").take("--strict")
    eventually(lambda: bool(node.run(strict, 3)))
