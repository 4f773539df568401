"""Checks the code that judges a run. Every run starts with this, because a fault there would hide failures."""
from __future__ import annotations

import lists
import verdict
from lists import DIFFERENCE, NOT_APPLICABLE, NOT_RUN
from verdict import ERROR, FAIL, INAPPLICABLE, PASS, Result

KINDS = (DIFFERENCE, NOT_APPLICABLE, NOT_RUN)
EXAMPLE = """
# A comment.
[difference] another error code
a.FirstTest
    differs[groupProtocol=classic]
a.ExtraTest (--classes)
    differs

[not applicable] reads a metric
error: no metric
a.FirstTest
    readsMetric

[not run] reads the broker's files
a.SecondTest
"""
DIFFERS, READS_METRIC, UNLISTED = (
    f"a.FirstTest#{method}" for method in ("differs[groupProtocol=classic]", "readsMetric", "differs")
)
#: Each result, and whether it fails a run.
RESULTS = [
    (Result(UNLISTED, PASS), False),
    (Result(UNLISTED, FAIL), True),
    (Result(UNLISTED, INAPPLICABLE), True),
    (Result(DIFFERS, FAIL), False),
    (Result(DIFFERS, PASS), True),
    (Result(DIFFERS, INAPPLICABLE), True),
    (Result(DIFFERS, ERROR), True),
    (Result(READS_METRIC, INAPPLICABLE, "no metric x"), False),
    (Result(READS_METRIC, FAIL, "no metric x"), False),
    (Result(READS_METRIC, FAIL, "a record is missing"), True),
    (Result(READS_METRIC, PASS), True),
]
MALFORMED = [
    "a.FirstTest\n    outsideOfGroup",
    "[fault] an unknown kind",
    "[difference] a whole class\na.FirstTest",
    "[difference] a pattern\na.*Test\n    method",
    "[difference] twice\na.FirstTest\n    method\n    method",
]


def require(condition: bool, what: object) -> None:
    if not condition:
        raise AssertionError(f"the runner's self-test failed: {what}")


def is_rejected(text: str) -> bool:
    try:
        lists.index(lists.parse(text, KINDS, with_extra_classes=True))
    except lists.ListError:
        return True
    return False


def check() -> None:
    expected = lists.index(lists.parse(EXAMPLE, KINDS, with_extra_classes=False))
    for result, fails in RESULTS:
        require(bool(verdict.problems([result.test], {result.test: result}, expected)) == fails, result)
    require(bool(verdict.problems([], {}, expected)), "a run without tests")
    require(bool(verdict.problems([DIFFERS], {}, expected)), "a test without a result")

    existing = [DIFFERS, READS_METRIC, "a.SecondTest#one", "a.SecondTest#two"]
    require(not verdict.unknown_names(existing, expected), "names that exist")
    require(len(verdict.unknown_names(existing[1:2], expected)) == 2, "a missing test and a missing class")
    with_extra = lists.index(lists.parse(EXAMPLE, KINDS, with_extra_classes=True))
    require(len(verdict.unknown_names(existing, with_extra)) == 1, "a missing extra class")
    require(verdict.count_by_reason(existing, expected, NOT_RUN) == {"reads the broker's files": 2}, "a class's count")

    drafts = verdict.unlisted_failures([Result(UNLISTED, INAPPLICABLE, "a plugin"), Result(DIFFERS, FAIL)], expected)
    require([draft.names for draft in drafts] == [[UNLISTED]], "the unlisted failures")
    require(lists.parse(lists.render(drafts[0], []), KINDS, with_extra_classes=False) == drafts, "a draft's format")
    for text in MALFORMED:
        require(is_rejected(text), text)
