"""Gives a scenario the commands and files of its page, and records which ones it has used."""
import re
from collections.abc import Callable
from pathlib import Path

from machines import Machine, eventually
from pages import Snippet, commands, snippets


class Page:
    """Headings are selected by their start, and commands by a part of their text. Commands run on `node`."""

    def __init__(self, name: str, logs: Path) -> None:
        self.name, self.logs = name, logs
        self.used: list[Snippet] = []
        self.node = self.machine("node1")

    def machine(self, name: str) -> Machine:
        return Machine(name, self.logs)

    def section(self, heading: str, kind: str) -> list[Snippet]:
        """`PAGE#HEADING` selects a section of another page."""
        page, _, heading = heading.rpartition("#")
        found = [one for one in snippets(page or self.name) if one.kind == kind and one.heading.startswith(heading)]
        assert found, f"{page or self.name}.md has no {kind} code under `{heading}`: update the scenario"
        return found

    def use(self, snippet: Snippet) -> str:
        self.used.append(snippet)
        return snippet.text

    def properties(self, heading: str, index: int = 0) -> str:
        return self.use(self.section(heading, "properties")[index])

    def block(self, heading: str, index: int = 0) -> Block:
        return Block(self, commands(self.section(heading, "sh")[index]))

    def paste(self, heading: str, index: int = 0) -> str:
        """Runs a whole block, and returns its stdout."""
        return self.block(heading, index).finish()

    def span(self, part: str, heading: str = "") -> str:
        """The first inline command that contains `part`. A `$` stands for its end."""
        found = [one for one in self.section(heading, "inline") if part in f"{one.text}$" and re.search(r"\bottla |^(kafka-|connect-|kill )", one.text)]
        assert found, f"{self.name}.md has no inline command with `{part}`: correct the page, or update the scenario"
        return self.use(found[0])

    def inline(self, part: str, heading: str = "") -> str:
        return self.node.run(self.span(part, heading))


class Block:
    """Runs an sh block in order, and lets the scenario act between its commands."""

    def __init__(self, page: Page, remaining: list[Snippet]) -> None:
        self.page, self.remaining = page, remaining

    def run_next(self) -> str:
        command = self.page.use(self.remaining.pop(0))
        assert "repeat until" not in command, "the page says to repeat this command: use Block.repeat in the scenario"
        return self.page.node.run(command)

    def take(self, part: str) -> str:
        """Runs the commands before the one that contains `part`, and returns that one for the caller to run."""
        while self.remaining and part not in self.remaining[0].text:
            self.run_next()
        assert self.remaining, f"the block has no further command with `{part}`: correct the page, or update the scenario"
        return self.page.use(self.remaining.pop(0))

    def through(self, part: str, *codes: int) -> str:
        """Also runs that command, and returns its stdout."""
        return self.page.node.run(self.take(part), *codes)

    def repeat(self, part: str, until: Callable[[str], bool]) -> None:
        command = self.take(part)
        eventually(lambda: until(self.page.node.run(command)))

    def finish(self) -> str:
        return "".join(self.run_next() for _ in list(self.remaining))


Scenario = Callable[[Page], None]
#: By `PAGE.FUNCTION`.
SCENARIOS: dict[str, Scenario] = {}


def scenario(page: str) -> Callable[[Scenario], Scenario]:
    def register(function: Scenario) -> Scenario:
        SCENARIOS[f"{page}.{function.__name__}"] = function
        return function

    return register
