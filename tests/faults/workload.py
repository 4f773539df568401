"""The clients of `availability` and `balancing`: one process for each library, and what they logged.

Owns: those processes; clients/defaults.py describes their input and output. Never: judges, or injects a fault.
"""
import subprocess
import time
from typing import IO

from cluster import TIMEOUT, Cluster, Failure
from liveness import Client, Record

TOPICS = ("orders", "events")
PARTITIONS = [(topic, partition) for topic in TOPICS for partition in range(3)]
#: Each client has its own range of sequence numbers.
SEQUENCES = 100_000


def record_of(line: str) -> Record:
    topic, partition, offset, sequence = line.split()[3:]
    return Record((topic, int(partition)), int(offset), int(sequence))


class Workload:
    def __init__(self, commands: dict[str, list[str]], cluster: Cluster) -> None:
        self.commands, self.cluster = commands, cluster
        self.processes: dict[str, tuple[subprocess.Popen[bytes], IO[bytes]]] = {}
        self.clients: dict[str, Client] = {}
        #: Every record that was acknowledged or read.
        self.records: set[Record] = set()
        self.first_sequence = 0

    def add(self, label: str, once: bool, via: int | None = None) -> None:
        """Starts a client of each library for `via` or else each running broker, with only that broker as its bootstrap server."""
        for library in self.commands:
            if library not in self.processes:
                self.launch(library)
            stdin = self.processes[library][0].stdin
            assert stdin
            for n in [via] if via else self.cluster.running:
                # The name is the group id. Consecutive last characters hash to all three coordinators.
                name = f"{library}-{label}-via{n}"
                self.clients[name] = Client(name, time.monotonic(), once)
                self.first_sequence += SEQUENCES
                stdin.write(f"{name} {self.cluster.address(n)} {self.first_sequence} {'once' if once else 'always'}\n".encode())

    def launch(self, library: str) -> None:
        path = self.cluster.work / f"{library}.events"
        with path.open("ab") as out, path.with_suffix(".log").open("ab") as log:
            process = subprocess.Popen([*self.commands[library], "run", *TOPICS], stdin=subprocess.PIPE, stdout=out, stderr=log, bufsize=0)
            events = path.open("rb")
            events.seek(out.tell())
        self.processes[library] = process, events

    def collect(self) -> None:
        """Reads what the clients have logged since the last call."""
        for _, events in self.processes.values():
            *lines, unfinished = events.read().decode().split("\n")
            events.seek(-len(unfinished), 1)
            for line in lines:
                nanos, name, operation = line.split()[:3]
                record = record_of(line)
                self.records.add(record)
                self.clients[name].progress.setdefault((operation, record.partition), []).append(int(nanos) / 1e9)

    def waiting(self, since: float) -> list[str]:
        """The clients that have not written to and read from every partition since then."""
        for library, (process, _) in self.processes.items():
            if process.poll() is not None:
                raise Failure(f"the {library} clients exited: {(self.cluster.work / f'{library}.log').read_text()[-600:]}")
        self.collect()
        return [name for name, client in self.clients.items() if not client.progressed(PARTITIONS, since)]

    def stop(self) -> None:
        for process, _ in self.processes.values():
            process.kill()
            process.communicate()
        self.collect()
        for _, events in self.processes.values():
            events.close()
        self.processes.clear()
        self.clients.clear()

    def job(self, verb: str, *arguments: object) -> set[Record]:
        command = [*self.commands["librdkafka"], verb, self.cluster.bootstrap(), *map(str, arguments)]
        what = " ".join([verb, *map(str, arguments)])
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT * self.cluster.slack, check=False)
        except subprocess.TimeoutExpired as error:
            raise Failure(f"the client's `{what}` did not end within {error.timeout:.0f} s") from error
        if done.returncode:
            raise Failure(f"the client's `{what}` failed: {done.stderr[-600:]}")
        return set(map(record_of, done.stdout.splitlines()))

    def fill(self, topic: str, records: int, size: int) -> None:
        """Writes so many records to each partition, and waits for their acknowledgements."""
        self.records |= self.job("fill", topic, records, size)

    def lost(self) -> list[Record]:
        """Reads all topics, and returns the records that were acknowledged or read and are no longer at their offsets."""
        return sorted(self.records - self.job("dump", *{record.partition[0] for record in self.records}))
