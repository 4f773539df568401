"""The list of cases, and the Kafka clusters that they share."""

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
from typing import NamedTuple

import check_cases
import cutover_cases
import distance_cases
import fault_cases
import kit
import metadata_cases
import migration_cases
import offset_cases
import progress_cases
import record_cases
import share_cases
from checks import same
from fixture import Run
from source import Kafka


class Case(NamedTuple):
    test: Callable[..., None]
    #: The size of the shared Kafka, or 0 if the case starts its own.
    brokers: int = 1
    replicas: tuple[int, ...] = (1, 3)

    @property
    def name(self) -> str:
        return self.test.__name__.replace("_", "-")


CASES = [
    Case(record_cases.dev, replicas=(1,)),
    Case(record_cases.records),
    Case(record_cases.backlog, replicas=(1,)),
    Case(record_cases.moves, replicas=(3,)),
    Case(record_cases.gap_clients),
    Case(cutover_cases.promote),
    Case(cutover_cases.failover),
    Case(cutover_cases.producers),
    Case(cutover_cases.reverse),
    Case(cutover_cases.small_source_batches, replicas=(1,)),
    Case(cutover_cases.oversized_record, replicas=(1,)),
    Case(fault_cases.recreated),
    Case(fault_cases.retention),
    Case(fault_cases.compaction),
    Case(fault_cases.missing_topic, replicas=(1,)),
    Case(fault_cases.deleted_here),
    Case(fault_cases.expired_tombstone, replicas=(1,)),
    Case(metadata_cases.metadata),
    Case(metadata_cases.users, replicas=(1,)),
    Case(metadata_cases.schemas),
    Case(metadata_cases.fence),
    Case(offset_cases.local_commit),
    Case(offset_cases.busy_group),
    Case(offset_cases.busy_source_group, replicas=(1,)),
    Case(offset_cases.hidden_groups, replicas=(1,)),
    Case(check_cases.open_transaction),
    Case(check_cases.reverse_preview),
    Case(check_cases.reverse_obstacles, replicas=(1,)),
    Case(check_cases.uncopied, replicas=(1,)),
    Case(check_cases.shorter_copy, replicas=(1,)),
    Case(check_cases.promote_preview, replicas=(1,)),
    Case(check_cases.client_files, replicas=(3,)),
    Case(progress_cases.together),
    Case(progress_cases.undo),
    Case(progress_cases.purged),
    Case(progress_cases.emptied_source),
    Case(progress_cases.deleted_promoted, replicas=(1,)),
    Case(distance_cases.far_partitions),
    Case(distance_cases.far_backlog),
    Case(distance_cases.slow_source, replicas=(1,)),
    Case(distance_cases.purged_failback, replicas=(1,)),
    Case(share_cases.share_group),
    Case(share_cases.share_backlog, replicas=(1,)),
    # The application's id is fixed, so it runs once on a Kafka.
    Case(cutover_cases.streams, replicas=(3,)),
    Case(cutover_cases.consumers, brokers=2),
    Case(fault_cases.leader_faults, brokers=2),
    Case(fault_cases.unclean_election, brokers=2),
    Case(migration_cases.migration, brokers=0, replicas=(3,)),
    Case(migration_cases.foreign_producer, brokers=0),
    Case(migration_cases.old_format, brokers=0, replicas=(1,)),
    Case(migration_cases.old_timestamps, brokers=0, replicas=(1,)),
    Case(migration_cases.without_ids, brokers=0, replicas=(1,)),
    Case(record_cases.old_source, brokers=0, replicas=(1,)),
    Case(record_cases.tiered_source, brokers=0, replicas=(1,)),
]


def passes(case: Case, replicas: int, binary: Path, root: Path, kafka: Kafka | None) -> bool:
    folder, began, failure = root / f"{case.name}-{replicas}", time.monotonic(), ""
    folder.mkdir()
    try:
        with contextlib.ExitStack() as stack:
            run = Run(stack, binary, folder, replicas)
            if kafka:
                kafka.reset_proxies()
                case.test(run, kafka)
            else:
                case.test(run)
        same([log for log in (*folder.glob("*.log"), *folder.glob("data/*.log")) if b"panicked" in log.read_bytes()], [], "logs with a panic")
    # The shared helpers exit when a broker does not start.
    except (Exception, SystemExit):
        failure = f"\n{traceback.format_exc()}logs: {folder}"
    print(f"{'FAIL' if failure else 'ok  '} {case.name}:{replicas} ({time.monotonic() - began:.1f} s){failure}", flush=True)
    return not failure


def main(description: str) -> int:
    listing = "\n".join(f"  {case.name:17} {case.test.__doc__}" for case in CASES)
    parser = argparse.ArgumentParser(description=description, epilog=f"cases:\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=kit.default_binary())
    parser.add_argument("--default", default=",".join(case.name for case in CASES), metavar="CASE,...", help="the cases to run if none is named")
    parser.add_argument("cases", nargs="*", metavar="CASE[:REPLICAS]")
    options = parser.parse_args()
    names = set(options.cases or options.default.split(","))
    variants = {(case, replicas): {case.name, f"{case.name}:{replicas}"} for case in CASES for replicas in case.replicas}
    if unknown := names.difference(*variants.values()):
        parser.error(f"no such case: {', '.join(sorted(unknown))}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    root, results, kafka = Path(tempfile.mkdtemp(prefix="ottla-mirroring-")), [], None
    logging.basicConfig(filename=root / "clients.log", format="%(asctime)s %(message)s")
    with contextlib.ExitStack() as shared:
        for case, replicas in (variant for variant, known in variants.items() if known & names):
            # A failed case may have left one of several brokers down.
            if not kafka or len(kafka.proxies) != case.brokers or (case.brokers > 1 and not results[-1]):
                shared.close()
                kafka = Kafka(shared, root / f"kafka-{len(results)}", case.brokers) if case.brokers else None
            results.append(passes(case, replicas, options.binary.resolve(), root, kafka))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    if all(results):
        shutil.rmtree(root)
    return 0 if all(results) else 1
