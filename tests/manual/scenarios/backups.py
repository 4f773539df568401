"""Disaster recovery and tiered storage."""
from pathlib import Path

import fixtures as f
from machines import Machine, eventually
from scenario import Page, scenario


def is_uploaded(node: Machine, topic: str) -> bool:
    return all((one.get("tier") or {}).get("copied") == one["end"] for one in f.partitions(node, topic))


def wait_for_all_records(node: Machine) -> None:
    """Waits until the node's own disk has all of `orders`; an acknowledgement needs only a majority."""
    eventually(lambda: len(node.run("ottla log export /var/lib/ottla --topic orders").splitlines()), len(f.ORDERS))


@scenario("disaster-recovery")
def restore_from_the_store(page: Page) -> None:
    nodes, node = f.cluster(page, f.FOLDER_STORE), page.node
    f.create_group(node)
    page.paste("Back up a cluster")
    block = page.block("Back up a cluster", 1)
    block.repeat("describe", until=lambda _: is_uploaded(node, "orders"))
    block.finish()
    f.stop_all(nodes)
    for one in nodes:
        one.erase_disk()
    f.start_all(nodes)
    block = page.block("Restore a cluster")
    block.through("--dry-run")
    assert node.items("topic list") == []
    assert int(block.finish().split()[-1]) == len(f.ORDERS)
    assert f.orders(node) == f.ORDERS
    assert f.committed(node) == [4, 4, 4]


@scenario("disaster-recovery")
def unclean_election(page: Page) -> None:
    node, _, third = f.cluster(page)
    page.paste("Backup and disaster")
    node.run("ottla topic set orders min.insync.replicas=2")
    node.run("ottla partition move orders --to 1,3 --wait")
    wait_for_all_records(node)
    third.kill()
    eventually(lambda: node.column("topic list orders", "offline"), [3])
    # The election is refused until the controller has fenced the broker.
    eventually(lambda: node.column("cluster info", "broker_count"), [2])
    block = page.block("Unclean leader election")
    block.through("--dry-run")
    assert node.column("topic list orders", "offline") == [3]
    block.finish()
    eventually(lambda: f.orders(node), f.ORDERS)


@scenario("disaster-recovery")
def lost_majority(page: Page) -> None:
    node, *lost = f.cluster(page)
    wait_for_all_records(node)
    for one in lost:
        one.kill()
    node.broker.stop()
    node.start(page.block("Recover from a lost").take("ottla serve"))
    eventually(lambda: f.voters(node), [1])
    eventually(lambda: f.orders(node), f.ORDERS)


@scenario("disaster-recovery")
def cold_backup(page: Page) -> None:
    nodes = f.cluster(page)
    f.stop_all(nodes)
    for node in nodes:
        page.node = node
        page.paste("Back up and restore the data")
        node.erase_disk()
        page.paste("Back up and restore the data", 1)
    f.start_all(nodes)
    eventually(lambda: f.orders(page.node), f.ORDERS)


@scenario("tiered-storage")
def s3_bucket(page: Page) -> None:
    store = page.machine("s3")
    server = store.spawn("mkdir my-bucket; versitygw --access ottla --secret not-a-secret --region eu-central-1 --port :9000 posix $PWD")
    server.runs_until(lambda: ":9000" in store.run("ss -Hltn"))
    page.node.env |= {"AWS_ACCESS_KEY_ID": "ottla", "AWS_SECRET_ACCESS_KEY": "not-a-secret", "AWS_ENDPOINT": "http://s3:9000", "AWS_ALLOW_HTTP": "true"}
    node = f.single(page, page.properties("Set up"))
    f.create_orders(node)
    page.paste("Set up")
    f.expect_config(node, "topic orders", "remote.storage.enable", "true")
    page.paste("How soon")
    f.expect_config(node, "topic orders", "ottla.remote.copy.max.lag.ms", 60_000)
    node.run("ottla topic set orders ottla.remote.copy.max.lag.ms=10s")
    page.inline("doctor")
    upload_trial(page)
    assert "trial" in page.inline("log stat")

    eventually(lambda: is_uploaded(node, "orders"))
    page.paste("Disable tiered")
    f.expect_config(node, "topic orders", "remote.log.copy.disable", "true")
    assert f.orders(node) == f.ORDERS
    assert list(store.home.glob("my-bucket/kafka/orders-*/*/*.log"))
    page.paste("Disable tiered", 1)
    eventually(lambda: store.run("find my-bucket -path '*/orders-*.log'"), "")


def upload_trial(page: Page) -> None:
    block = page.block("Verify that")
    block.repeat("describe", until=lambda _: is_uploaded(page.node, "trial"))
    assert int(block.finish()) == 1000


@scenario("tiered-storage")
def encryption(page: Page) -> None:
    page.paste("Encryption")
    node = f.single(page, f.FOLDER_STORE, page.properties("Encryption"))
    upload_trial(page)
    segments = [path.read_bytes() for path in Path("/srv/ottla").glob("trial-*/*/*.log")]
    assert segments and not any(b"\x081000\x00" in segment for segment in segments)
    [keys] = [one.text for one in page.section("Encryption", "inline") if one.text.startswith("OTTLA_STORE_KEYS=")]
    assert len(node.run(f"{keys} ottla log export file:///srv/ottla").splitlines()) == 1000


@scenario("disaster-recovery")
def accept_a_loss(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    node.run("printf damage | dd of=/var/lib/ottla/orders-0/00000000000000000000.log bs=1 seek=62 conv=notrunc")
    block = page.block("Corrupt or missing files")
    block.through("scrub", 3)
    assert "orders" in block.through("--dry-run")
    block.finish()
    node.run("ottla cluster health")
    assert 0 < len(f.orders(node)) < len(f.ORDERS)


@scenario("disaster-recovery")
def accept_lost_metadata(page: Page) -> None:
    node = f.single(page)
    f.create_orders(node)
    node.run("ottla topic create newest")
    node.broker.stop()
    node.run("sed -i s/newest/damage/ /var/lib/ottla/__cluster_metadata-0/00000000000000000000.log")
    assert "newest" in page.inline("cluster accept-loss")
    f.start_all([node])
    eventually(lambda: f.orders(node), f.ORDERS)
