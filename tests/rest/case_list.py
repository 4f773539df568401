"""The list of cases, and the command line that runs them."""

import argparse
import contextlib
import logging
import shutil
import signal
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import access_cases
import cost_cases
import error_cases
import failure_cases
import fetch_cases
import load_cases
import produce_cases
from deployment import Run
from rest_client import same

Case = Callable[[Run], None]
QUICK = [
    produce_cases.dev, produce_cases.bridge_client, produce_cases.schemas, produce_cases.stored_bytes, produce_cases.encodings, produce_cases.monitoring,
    error_cases.errors, error_cases.validation, error_cases.mirror_topic, fetch_cases.transactions, fetch_cases.undecodable, fetch_cases.waiting,
    fetch_cases.large_offsets, access_cases.logins, access_cases.tls, access_cases.web_pages, failure_cases.fetch_failover, load_cases.cancelled,
    error_cases.topic_creation, load_cases.many_readers, load_cases.small_budget, load_cases.nested_json,
]
ALL = [
    *QUICK, produce_cases.mcp_client, fetch_cases.compacted, fetch_cases.tiered, access_cases.quotas,
    access_cases.request_quota, access_cases.bearer_tokens,
    access_cases.console_quota, failure_cases.killed_leaders, failure_cases.no_majority, load_cases.flood,
]
GROUPS = {"quick": QUICK, "all": ALL}


def passes(case: Case, binary: Path, folder: Path) -> bool:
    began, failure = time.monotonic(), ""
    folder.mkdir()
    try:
        with contextlib.ExitStack() as stack:
            case(Run(stack, binary, folder))
        logs = [log for pattern in ("*.log", "cluster/*.log") for log in folder.glob(pattern)]
        same([log for log in logs if b"panicked" in log.read_bytes()], [], "logs with a panic")
    except Exception:
        failure = f"\n{traceback.format_exc()}logs: {folder}"
    print(f"{'FAIL' if failure else 'ok  '} {folder.name} ({time.monotonic() - began:.1f} s){failure}", flush=True)
    if not failure:
        shutil.rmtree(folder)
    return not failure


def main(description: str) -> int:
    cases = {case.__name__.replace("_", "-"): case for case in [*ALL, cost_cases.cost]}
    listing = "\n".join(f"  {name:16} {case.__doc__}" for name, case in cases.items())
    parser = argparse.ArgumentParser(description=description, epilog=f"cases:\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--default", default="all", choices=GROUPS, help="the group to run if no case is named")
    parser.add_argument("cases", nargs="*", metavar="CASE")
    options = parser.parse_args()
    if unknown := set(options.cases).difference(cases, GROUPS):
        parser.error(f"no such case: {', '.join(sorted(unknown))}")
    chosen = {case for name in options.cases or [options.default] for case in GROUPS.get(name) or [cases[name]]}
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    root = Path(tempfile.mkdtemp(prefix="ottla-rest-"))
    logging.basicConfig(filename=root / "clients.log", format="%(asctime)s %(message)s")
    results = [passes(case, options.binary.resolve(), root / name) for name, case in cases.items() if case in chosen]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    if all(results):
        shutil.rmtree(root)
    return 0 if all(results) else 1
