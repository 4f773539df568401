"""Compares a run's results with the expected failures, and counts them. It reads no file and starts no process."""
from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from lists import DIFFERENCE, NOT_APPLICABLE, NOT_RUN, Group, class_of

#: The outcomes of a test. INAPPLICABLE is the adapter's finding. ERROR is a crash of a node or of the JVM, or a
#: class that failed in its setup, and no list can excuse it.
PASS, FAIL, INAPPLICABLE, ERROR = "pass", "fail", "not-applicable", "error"

#: The group of each listed test or class.
Expected = Mapping[str, Group]


@dataclass(frozen=True)
class Result:
    test: str
    outcome: str
    message: str = ""
    seconds: float = 0
    #: A digest of the binary, because a run can be continued with another one.
    build: str = ""


def group_of(test: str, expected: Expected) -> Group | None:
    return expected.get(class_of(test)) or expected.get(test)


def is_left_out(test: str, expected: Expected) -> bool:
    group = group_of(test, expected)
    return group is not None and group.kind == NOT_RUN


def surprise(result: Result, expected: Expected) -> str | None:
    """Why a result fails the run, or None if it does not."""
    group = group_of(result.test, expected)
    if result.outcome == ERROR:
        return f"error: {result.message}"
    if result.outcome == PASS:
        return f"passes, but is listed as [{group.kind}] {group.reason}" if group else None
    what = "failed" if result.outcome == FAIL else "is not applicable"
    if group is None:
        return f"{what}, and is not listed: {result.message}"
    if result.outcome == INAPPLICABLE and group.kind != NOT_APPLICABLE:
        return f"{what}, but is listed as a {group.kind}: {result.message}"
    if group.error not in result.message:
        return f"{what} with another error than '{group.error}': {result.message}"
    return None


def problems(selected: Collection[str], results: Mapping[str, Result], expected: Expected) -> list[str]:
    """Everything that fails a run of the selected tests."""
    if not selected:
        return ["no test was selected"]
    found = {test: surprise(results[test], expected) if test in results else "did not run" for test in selected}
    return [f"{test} {problem}" for test, problem in sorted(found.items()) if problem]


def unknown_names(existing: Collection[str], listed: Iterable[str]) -> list[str]:
    """A problem for each listed name that is neither one of the existing tests nor the class of one."""
    known = {*existing, *map(class_of, existing)}
    return [f"{name} is listed, but there is no such test" for name in listed if name not in known]


def unlisted_failures(results: Iterable[Result], expected: Expected) -> list[Group]:
    """Drafts of groups for the failures that are not listed, one for each message."""
    drafts: dict[tuple[str, str], Group] = {}
    for result in results:
        if result.outcome in (FAIL, INAPPLICABLE) and group_of(result.test, expected) is None:
            if result.outcome == INAPPLICABLE:
                draft = Group(NOT_APPLICABLE, "needs something that only the JVM broker has", error=result.message)
            else:
                draft = Group(DIFFERENCE, f"UNEXPLAINED: {result.message}")
            drafts.setdefault((result.outcome, result.message), draft).names.append(result.test)
    return [drafts[key] for key in sorted(drafts)]


def count_by_reason(tests: Iterable[str], expected: Expected, kind: str) -> dict[str, int]:
    """How many of the tests are listed with this kind, for each reason."""
    groups = (group_of(test, expected) for test in tests)
    return dict(Counter(group.reason for group in groups if group and group.kind == kind).most_common())
