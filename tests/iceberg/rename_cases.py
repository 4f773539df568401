"""Cases about a table that another engine renames in an external catalog."""

from functools import partial
from itertools import pairwise

from catalog_cases import start_external
from checks import becomes, same, until
from deployment import Cluster, table_config
from fixture import Run
from gateway import Gateway
from lifecycle_cases import names, wait_for_problem
from support.process import start_all


def start(run: Run, brokers: int) -> tuple[Cluster, Gateway]:
    """The topic `people` has a table with one row, and prefers the first broker."""
    cluster, proxy = start_external(run, lambda _: {"token": "token"}, brokers)
    proxy.tokens.add("token")
    cluster.send(cluster.create("people", config=table_config(), replicas=list(cluster.nodes)), [b"first"])
    cluster.wait_for_rows("people", 1)
    return cluster, proxy


def rename(cluster: Cluster, old: str, new: str) -> None:
    cluster.catalog().rename_table(f"kafka.{old}", f"kafka.{new}")


def set_name(cluster: Cluster, name: str) -> None:
    cluster.cli("topic", "set", "people", f"ottla.iceberg.table.name={name}")


def quick_renames(run: Run) -> None:
    """A table that is renamed again before its first commit under a name is not created again."""
    cluster, proxy = start(run, 1)

    # A request for the status would tell the broker that the table exists, so this reads the log.
    def wait_until_missed(name: str) -> None:
        log = cluster.data.with_suffix(".log")
        until(f"the broker to miss {name}", lambda: len(names(cluster)) > 1 or f"kafka.{name} has vanished" in log.read_text())

    rename(cluster, "people", "a")
    cluster.send("people", [b"second"])
    wait_until_missed("people")
    for name, next_name in pairwise("abcd"):
        proxy.before_commits.append(partial(rename, cluster, name, next_name))
        set_name(cluster, name)
        wait_until_missed(name)
        same(names(cluster), {next_name}, "the tables")
    set_name(cluster, "d")
    cluster.wait_for_rows("people", 2)


def missed_rename(run: Run) -> None:
    """A broker that was down during a rename creates no table under the new name, and may use the old one again."""
    cluster, _ = start(run, 3)
    first, *others = cluster.nodes
    cluster.kill(first)
    rename(cluster, "people", "staff")
    set_name(cluster, "staff")
    until("the table under its new name", lambda: same((cluster.describe("people")["name"], cluster.wait_for_rows("people", 1)["rows"]), ("staff", 1), "it"))
    rename(cluster, "staff", "team")
    # Afterwards no coordinator has loaded the table.
    for node in others:
        cluster.kill(node)
    start_all(cluster.nodes[node] for node in others)
    wait_for_problem(cluster, "people", "vanished")
    cluster.revive(first)

    def coordinator_after_election() -> int | None:
        cluster.cli.attempt("partition", "elect", "--yes")
        return cluster.describe("people")["coordinator"]

    becomes(coordinator_after_election, first, "the coordinator")
    wait_for_problem(cluster, "people", "vanished")
    same(names(cluster), {"team"}, "the tables")
    set_name(cluster, "people")
    becomes(lambda: names(cluster), {"team", "people"}, "the tables")
