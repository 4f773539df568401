"""Reads and writes the lists of tests, expected.txt and sample.txt. README.md describes their format."""
from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

DIFFERENCE, NOT_APPLICABLE, NOT_RUN, SAMPLE = "difference", "not applicable", "not run", "sample"
#: Follows the name of a class that is not in Maven's jars.
EXTRA_MARK = " (--classes)"


class ListError(Exception):
    """A list is malformed."""


@dataclass
class Group:
    """The tests that are listed for one reason."""

    kind: str
    reason: str
    #: If set, the message of each test's failure must contain this text.
    error: str = ""
    #: Names of tests. A group of the kind "not run" can also name whole classes.
    names: list[str] = field(default_factory=list)


def class_of(test: str) -> str:
    return test.partition("#")[0]


def by_class(tests: Iterable[str]) -> dict[str, list[str]]:
    classes: dict[str, list[str]] = {}
    for test in tests:
        classes.setdefault(class_of(test), []).append(test)
    return classes


def parse(text: str, kinds: Collection[str], with_extra_classes: bool) -> list[Group]:
    """The groups of a list. Classes that are marked as extra are left out unless `with_extra_classes` is set."""
    groups: list[Group] = []
    lines = "\n".join(line.rstrip() for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#"))
    # An entry is a line with the indented lines after it.
    for entry in re.split(r"\n(?=\S)", lines) if lines else []:
        first, *methods = (line.strip() for line in entry.splitlines())
        heading = re.fullmatch(r"\[(.+?)\] (.+)", first)
        class_name = first.removesuffix(EXTRA_MARK)
        if heading and heading[1] in kinds and not methods:
            groups.append(Group(heading[1], heading[2]))
        elif groups and first.startswith("error: ") and not methods:
            groups[-1].error = first.removeprefix("error: ")
        elif not groups or not re.fullmatch(r"[\w.$]+", class_name):
            raise ListError(f"'{first}' is neither a class in a group nor a heading of the kinds {', '.join(kinds)}")
        elif not methods and groups[-1].kind != NOT_RUN:
            raise ListError(f"{class_name} has no tests under it. Only [{NOT_RUN}] takes a whole class")
        elif with_extra_classes or class_name == first:
            groups[-1].names += [f"{class_name}#{method}" for method in methods] or [class_name]
    return groups


def index(groups: Iterable[Group]) -> dict[str, Group]:
    """The group of each name."""
    found: dict[str, Group] = {}
    for group in groups:
        for name in group.names:
            if name in found:
                raise ListError(f"{name} is listed twice")
            found[name] = group
    return found


def render(group: Group, extra_classes: Collection[str]) -> str:
    lines = [f"[{group.kind}] {group.reason}"]
    if group.error:
        lines.append(f"error: {group.error}")
    for class_name, tests in by_class(sorted(group.names)).items():
        lines.append(class_name + (EXTRA_MARK if class_name in extra_classes else ""))
        lines += [f"    {test.partition('#')[2]}" for test in tests]
    return "\n".join(lines) + "\n"
