"""Sets up the brokers and topics that the pages presume, from the manual's own files, and reads their state."""
from machines import Json, Machine, eventually
from scenario import Page

THREE_NODES = "clusters#Set up three nodes"
FOLDER_STORE = "remote.log.storage.system.enable=true\nottla.remote.store=file:///srv/ottla"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS"
#: The values in `orders`, 50 in each partition.
ORDERS = list(range(150))


def single(page: Page, *settings: str) -> Machine:
    page.node.configure("log.dirs=/var/lib/ottla", *settings)
    page.node.serve()
    return page.node


def for_node(properties: str, number: int) -> str:
    """Changes node1's settings as the manual says: its own id, and its own name in the advertised listeners."""
    return properties.replace("node.id=1", f"node.id={number}").replace("://node1:", f"://node{number}:")


def configure_nodes(page: Page, *settings: str, count: int = 3) -> list[Machine]:
    page.paste(THREE_NODES)
    nodes = [page.node, *(page.machine(f"node{number}") for number in range(2, count + 1))]
    for number, node in enumerate(nodes, 1):
        node.configure(for_node(page.properties(THREE_NODES), number), *settings)
    return nodes


def start_all(nodes: list[Machine]) -> None:
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_until_ready()
    for node in nodes:
        wait_for_brokers(node, len(nodes))


def stop_all(nodes: list[Machine]) -> None:
    for node in nodes:
        node.broker.stop()


def wait_for_brokers(node: Machine, count: int) -> None:
    eventually(lambda: sum(map(bool, node.column("broker list", "address"))), count)


def wait_until_healthy(node: Machine) -> None:
    eventually(lambda: node.column("cluster health", "healthy"), [True])


def cluster(page: Page, *settings: str, count: int = 3) -> list[Machine]:
    """A healthy cluster with the topic `orders`."""
    nodes = configure_nodes(page, *settings, count=count)
    start_all(nodes)
    eventually(lambda: voters(page.node), [1, 2, 3])
    create_orders(page.node, "--replicas 3")
    wait_until_healthy(page.node)
    return nodes


def create_orders(node: Machine, options: str = "") -> None:
    node.run(f"ottla topic create orders --partitions 3 {options}")
    fill_orders(node)


def fill_orders(node: Machine) -> None:
    for number in range(3):
        node.run(f"seq {number * 50} {number * 50 + 49} | ottla produce orders --partition {number}")


def create_group(node: Machine) -> None:
    node.run("ottla group seek app --topic orders --to +4 --yes")


def numbers(output: str) -> list[int]:
    return sorted(map(int, output.split()))


def orders(node: Machine, options: str = "") -> list[int]:
    return numbers(node.run(f"ottla consume orders --exit-at-end {options}"))


def partitions(node: Machine, topic: str = "orders") -> list[Json]:
    return list(node.items(f"topic describe {topic}")[0]["partitions"])


def broker(node: Machine, number: int) -> Json:
    return next(one for one in node.items("broker list") if one["id"] == number)


def voters(node: Machine) -> list[int]:
    return sorted(one["node"] for one in node.items("cluster quorum")[0]["replicas"] if one["role"] != "observer")


def committed(node: Machine, group: str = "app") -> list[int]:
    return [one["committed"] for one in node.items(f"group describe {group}")[0]["partitions"]]


def expect_config(node: Machine, resource: str, key: str, value: object) -> None:
    eventually(lambda: node.column(f"config get --{resource} {key}", "value"), [None if value is None else str(value)])
