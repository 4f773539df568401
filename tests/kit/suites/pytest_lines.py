"""A pytest plugin: one JSON line per finished test into the file named by KIT_LINES, at once, so that a run which is cut
short still says what it got to."""

import json
import os

stages = {}


def write(entry):
    with open(os.environ["KIT_LINES"], "a") as f:
        f.write(json.dumps(entry) + "\n")


def pytest_runtest_logstart(nodeid, location):
    write({"started": nodeid})


def pytest_runtest_logreport(report):
    stages.setdefault(report.nodeid, []).append(report)
    if report.when == "teardown":
        seen = stages.pop(report.nodeid)
        bad = [r for r in seen if r.failed]
        skipped = [r for r in seen if r.skipped]
        what = "fail" if bad else "skip" if skipped else "pass"
        reason = skipped[0].longrepr[2] if skipped and isinstance(skipped[0].longrepr, tuple) else ""
        write(
            {
                "name": report.nodeid,
                "result": what,
                "seconds": round(sum(r.duration for r in seen), 2),
                "detail": "\n".join(r.longreprtext for r in bad) or reason,
            }
        )
