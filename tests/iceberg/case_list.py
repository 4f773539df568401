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

import catalog_cases
import changelog_cases
import column_cases
import engine_cases
import erasure_cases
import erasure_reach_cases
import failure_cases
import identity_cases
import kit
import lifecycle_cases
import rename_cases
import state_cases
import table_cases
from checks import same
from fixture import Run

Case = Callable[[Run], None]
QUICK = [table_cases.dev, table_cases.records, column_cases.avro_types, column_cases.evolution, column_cases.bad_json, catalog_cases.secured,
         column_cases.debezium, column_cases.deleted_version, lifecycle_cases.deletion, lifecycle_cases.deletion_in_transaction,
         lifecycle_cases.failing_tasks, lifecycle_cases.damaged_table_of_deleted_topic, changelog_cases.connect_json,
         changelog_cases.event_types, erasure_cases.erase_rows, erasure_cases.erasure_permission, erasure_cases.dropped_table,
         erasure_reach_cases.erasure_of_keys, erasure_reach_cases.erasure_of_earlier_tables, state_cases.state_after_changes,
         identity_cases.finalized_upgrade]
STANDARD = [
    *QUICK, table_cases.records_s3, column_cases.protobuf_types, column_cases.json_schema_types, column_cases.json_types, column_cases.row_groups,
    table_cases.wrong_settings, table_cases.mirrored, table_cases.compacted, table_cases.partitioning, table_cases.retention, table_cases.topic_changes,
    table_cases.maintenance, table_cases.backfill, failure_cases.kills, failure_cases.store_outage, failure_cases.registry_outage,
    failure_cases.unclean_election, failure_cases.restore, failure_cases.restore_small_gap, catalog_cases.external_token, catalog_cases.external_oauth,
    failure_cases.vanished_table, failure_cases.vanished_before_expiry, failure_cases.damaged_file, column_cases.ranges, column_cases.unions,
    table_cases.smallest_budget,
    catalog_cases.tokens, column_cases.json_numbers, column_cases.unicode_names, column_cases.long_partition, column_cases.swapped_names,
    lifecycle_cases.early_loss, lifecycle_cases.table_names, lifecycle_cases.rollback, lifecycle_cases.foreign_files,
    lifecycle_cases.deletion_without_coordinator, erasure_cases.interrupted_erasure, erasure_cases.erasure_and_engines,
    rename_cases.quick_renames, rename_cases.missed_rename, lifecycle_cases.changed_store,
    erasure_reach_cases.earlier_external_table, erasure_reach_cases.erasure_in_transaction, failure_cases.restore_without_records,
    identity_cases.vanished_after_restore, identity_cases.vanished_before_new_broker, identity_cases.replaced_table,
    identity_cases.restored_before_finalizing, identity_cases.trimmed_before_deletion, identity_cases.lost_table_of_deleted_topic,
    identity_cases.lost_files_in_external_catalog, erasure_reach_cases.erasure_with_missing_files,
    state_cases.state_after_restore, state_cases.state_after_expiry,
]
ENGINES = [engine_cases.polars, engine_cases.clickhouse, engine_cases.spark, engine_cases.trino, changelog_cases.debezium_postgres,
           state_cases.state_in_spark, state_cases.debezium_changes]
GROUPS = {"quick": QUICK, "standard": STANDARD, "engines": ENGINES}


def passes(case: Case, binary: Path, folder: Path) -> bool:
    began, failure = time.monotonic(), ""
    folder.mkdir()
    try:
        with contextlib.ExitStack() as stack:
            case(Run(stack, binary, folder, 1))
        logs = [log for pattern in ("*.log", "*/data.log", "*/data/*.log") for log in folder.glob(pattern)]
        same([log for log in logs if b"panicked" in log.read_bytes()], [], "logs with a panic")
    # The shared modules exit when a broker does not start.
    except (Exception, SystemExit):
        failure = f"\n{traceback.format_exc()}logs: {folder}"
    print(f"{'FAIL' if failure else 'ok  '} {folder.name} ({time.monotonic() - began:.1f} s){failure}", flush=True)
    return not failure


def main(description: str, groups: dict[str, list[Case]] = GROUPS) -> int:
    cases = {case.__name__.replace("_", "-"): case for group in groups.values() for case in group}
    listing = "\n".join(f"  {name:18} {case.__doc__}" for name, case in cases.items())
    parser = argparse.ArgumentParser(description=description, epilog=f"cases:\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=kit.default_binary())
    parser.add_argument("--default", default="standard", choices=groups, help="the group to run if no case is named")
    parser.add_argument("cases", nargs="*", metavar="CASE")
    options = parser.parse_args()
    if unknown := set(options.cases).difference(cases, groups):
        parser.error(f"no such case: {', '.join(sorted(unknown))}")
    chosen = {case for name in options.cases or [options.default] for case in groups.get(name) or [cases[name]]}
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    root = Path(tempfile.mkdtemp(prefix="ottla-iceberg-"))
    logging.basicConfig(filename=root / "clients.log", format="%(asctime)s %(message)s")
    results = [passes(case, options.binary.resolve(), root / name) for name, case in cases.items() if case in chosen]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    if all(results):
        shutil.rmtree(root)
    return 0 if all(results) else 1
