"""Runs the complete inline commands that no scenario has run. Each has to exit with 0 on the standard cluster.

That is three nodes with an authorizer and a schema registry, the topic `orders`, the group `app`, and the user `ann`, who may read `orders`.
"""
import re

from coverage_check import OR_EXCUSE
from fixtures import AUTHORIZER, cluster, create_group, create_orders, wait_until_healthy
from machines import Machine, eventually
from pages import Snippet
from scenario import Page


def restore(node: Machine) -> None:
    """Creates what is missing, because an earlier command may have deleted it."""
    if "orders" not in node.column("topic list", "name"):
        create_orders(node)
    create_group(node)
    node.run("echo ann-secret | ottla user set ann; ottla acl grant ann read orders")
    eventually(lambda: bool(node.run("ottla acl check ann read orders")))
    wait_until_healthy(node)


def run_inline_commands(page: Page, inline: list[Snippet]) -> None:
    node = cluster(page, AUTHORIZER, "ottla.schema.registry.listener=0.0.0.0:8081", "ottla.balance=repair")[0]
    laptop = page.machine("laptop")
    problems = []
    for text, snippet in {one.text: one for one in inline}.items():
        restore(node)
        try:
            if re.match(r"ottla (dev|serve)\b", text):
                laptop.configure(page.properties("running#Start a broker"))
                laptop.serve(text)
                laptop.broker.stop()
            else:
                node.run(text)
        except AssertionError as error:
            problems.append(f"{snippet} fails on the cluster of tests/manual/standard.py. Correct it, or set up what it needs in a "
                            f'@scenario("{snippet.page}") and call page.inline there. {OR_EXCUSE}\n{error}')
    if problems:
        raise SystemExit("\n".join(problems))
