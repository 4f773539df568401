"""The liveness checker: gaps in the progress of clients during a fault.

Owns: judging what clients logged. Never: runs anything, or reads a clock.
"""
from dataclasses import dataclass, field
from itertools import pairwise

from metadata import TopicPartition

OPERATIONS = ("write", "read")


@dataclass(frozen=True, order=True)
class Record:
    partition: TopicPartition
    offset: int
    sequence: int


@dataclass
class Client:
    """A producer and a group consumer. One that runs `once` ends when it has written to and read from each partition."""

    name: str
    started: float
    once: bool
    #: When each operation succeeded, in order.
    progress: dict[tuple[str, TopicPartition], list[float]] = field(default_factory=dict)

    def longest_gap(self, operation: str, partition: TopicPartition, begin: float, end: float) -> float:
        """The longest time without progress between `begin` and `end`. A gap that is still open at the end counts."""
        times = self.progress.get((operation, partition), [])
        begin = max(begin, self.started)
        if self.once and times:
            end = min(end, times[0])
        return max(0, *(b - a for a, b in pairwise([begin, *(t for t in times if begin < t < end), end])))

    def progressed(self, partitions: list[TopicPartition], since: float) -> bool:
        since = self.started if self.once else since
        return all(self.progress.get((operation, p), [0.0])[-1] > since for operation in OPERATIONS for p in partitions)


def check_gaps(clients: list[Client], partitions: list[TopicPartition], begin: float, end: float, bound: float) -> tuple[float, list[str]]:
    """Prints each partition's longest gaps. Returns the longest of all, and the names of the clients that waited longer than the bound."""
    kinds = {"running": [c for c in clients if not c.once], "new": [c for c in clients if c.once and c.started >= begin]}
    columns = [(f"{operation}s, {kind}", operation, group) for kind, group in kinds.items() if group for operation in OPERATIONS]
    stalled: set[str] = set()
    overall = 0.0
    print(f"  longest gaps in {end - begin:.1f} s; the bound is {bound:.1f} s")
    print(" " * 14 + "".join(f"{title:>17}" for title, _, _ in columns))
    for partition in partitions:
        row = f"  {partition[0]}-{partition[1]}".ljust(14)
        for _, operation, group in columns:
            gaps = {client.name: client.longest_gap(operation, partition, begin, end) for client in group}
            stalled.update(f"{name} ({operation})" for name, gap in gaps.items() if gap > bound)
            longest = max(gaps.values())
            overall = max(overall, longest)
            row += f"{'! ' if longest > bound else ''}{longest:.1f} s".rjust(17)
        print(row)
    return overall, sorted(stalled)
