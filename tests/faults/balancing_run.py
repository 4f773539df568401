"""A run on a cluster that places its own replicas.

Owns: its settings, waiting for the balancer, and the check that nothing moves. Never: the steps of a case.
"""
import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from cases import Run
from cluster import MACHINES, NODES, TIMEOUT, Failure
from metadata import Metadata, TopicPartition
from placement import uneven, unrepaired
from workload import TOPICS

#: The longest gaps in seconds.
PLANNED_BOUND, FAILURE_BOUND = 2, 10
#: Seconds between the balancer's rounds. It acts three rounds after a change, so after six it has nothing to do.
INTERVAL = 0.5
QUIET = 6 * INTERVAL
MB = 1_000_000


@dataclass
class BalancingRun(Run):
    #: The brokers that form the cluster.
    nodes: tuple[int, ...] = NODES
    #: The topics that were placed by hand, and so need not be even.
    pinned: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.cluster.overrides = {
            **dict.fromkeys(["ottla.balance", "default.replication.factor", "min.insync.replicas", "offsets.topic.replication.factor"]),
            "ottla.balance.interval.ms": int(INTERVAL * 1000),
            # Each of five brokers then leads one of these, and at least one of the clients' six partitions.
            "offsets.topic.num.partitions": 5,
        }
        for n in MACHINES:
            self.cluster.memory_disk(n, 1024)

    def start(self) -> None:
        self.launch()
        self.wait_balanced()

    def launch(self) -> None:
        """Starts brokers and clients, on topics without a replication factor."""
        self.cluster.bootstrap_nodes = self.nodes
        self.cluster.start(*self.nodes)
        self.cluster.wait_in_sync()
        super().create(f"{' '.join(TOPICS)} --partitions 3")
        self.start_clients("running")

    def create(self, arguments: str) -> None:
        if "--assignment" in arguments:
            self.pinned.add(arguments.split(maxsplit=1)[0])
        super().create(arguments)
        self.wait_balanced()

    def create_bulk(self, partitions: int, megabytes_each: int) -> None:
        super().create(f"bulk:{partitions}")
        self.workload.fill("bulk", megabytes_each * 10, MB // 10)

    def configure(self, setting: str) -> None:
        self.cluster.cli(f"config set --broker default {setting}")

    def view(self) -> Metadata:
        return self.cluster.metadata(min(self.cluster.running))

    def replicas(self) -> dict[TopicPartition, list[int]]:
        return {name: sorted(p.replicas) for name, p in self.view().partitions.items()}

    def moving(self, topics: tuple[str, ...] = ("bulk",)) -> set[TopicPartition]:
        return {name for name, replicas in self.replicas().items() if name[0] in topics and len(replicas) > 3}

    def moves_logged(self) -> int:
        return sum(log.read_text(errors="replace").count("moving a partition") for log in self.cluster.work.glob("n?.log"))

    def watch(self, seconds: float) -> None:
        """Gives the balancer time to do something wrong."""
        end = time.monotonic() + seconds
        self.cluster.eventually(lambda: time.monotonic() > end, float("inf"))

    def wait_settled(self, problems: Callable[[Metadata], Iterable[str]]) -> None:
        """Waits until there is no problem, and the metadata has stopped changing."""
        last, since = self.view(), time.monotonic()

        def settled() -> bool:
            nonlocal last, since
            view = self.view()
            if view.partitions != last.partitions:
                last, since = view, time.monotonic()
            return not any(problems(view)) and time.monotonic() - since > QUIET

        if not self.cluster.eventually(settled, 2 * TIMEOUT):
            found = "; ".join(list(problems(last))[:4]) or "it keeps changing"
            raise Failure(f"the cluster does not settle: {found}\n{self.cluster.cli('cluster health', check=False)}")

    def wait_balanced(self) -> None:
        brokers = sorted(self.cluster.running)
        self.wait_settled(lambda view: [*unrepaired(view, brokers), *uneven(view, brokers, self.pinned)])
        voters = 5 if len(brokers) == 5 else 3
        self.cluster.wait(f"there are {voters} voters", lambda: len(self.cluster.voters()) == voters)

    @contextlib.contextmanager
    def nothing_moves(self) -> Iterator[None]:
        """The log also shows a move that was cancelled or undone."""
        before, logged = self.replicas(), self.moves_logged()
        yield
        self.watch(QUIET)
        after = self.replicas()
        moved = [name for name in before if after.get(name) != before[name]]
        self.expect(not moved, f"replicas have moved: {moved}")
        self.expect(self.moves_logged() == logged, f"the balancer has started {self.moves_logged() - logged} moves")

    def endure(self, bound: float) -> None:
        with self.nothing_moves():
            super().endure(max(bound, FAILURE_BOUND))
