"""The case of `rollback`: each release writes every kind of data, and the other one must serve it.

Owns: the order of releases, and the checks of transactions, compaction, tiered storage, a mirror and a table.
Never: injects a network or disk fault.
"""
import json
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from cases import FAILOVER_BOUND, Run
from cluster import CLIENT_PORT, NODES, TIMEOUT, Failure
from support.broker import set_options
from support.process import Process

FINALIZE = "cluster finalize-upgrade --yes"
KEYS = 20
#: The clients' machine, where the mirror's source runs.
CLIENTS = 254


@dataclass
class RollbackRun(Run):
    #: How often `write` has run, which is the latest value of every key in `prices`.
    generation: int = 0
    copier: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        cluster = self.cluster
        (cluster.work / "store").mkdir()
        cluster.overrides = {
            "ottla.balance": "off",
            "ottla.balance.disk.percent": 100,
            "remote.log.storage.system.enable": "true",
            "ottla.remote.store": (cluster.work / "store").as_uri(),
            "remote.log.manager.task.interval.ms": 1000,
            "log.retention.check.interval.ms": 1000,
            "log.cleaner.backoff.ms": 1000,
            "ottla.mirror.config.dir": cluster.work,
        }
        super().start()
        self.create("copies:1:3")
        self.create("prices:1:3 -c cleanup.policy=compact -c max.compaction.lag.ms=1s")
        self.create("archive:1:3 -c remote.storage.enable=true -c ottla.remote.copy.max.lag.ms=1s -c local.retention.ms=1s")
        self.create("receipts:1:3 -c ottla.iceberg.mode=raw -c ottla.iceberg.lag.ms=5000")
        self.start_copier()
        self.start_mirror()

    def source(self) -> str:
        return f"{self.cluster.network.host(CLIENTS)}:{CLIENT_PORT}"

    def start_mirror(self) -> None:
        """Mirrors `payments` from a single broker of the old release."""
        cluster = self.cluster
        settings = {"listeners": f"PLAINTEXT://{self.source()}", "log.dirs": cluster.work / "source", "ottla.http.listener": ""}
        source = Process([self.old, "serve", "--exit-with-parent", *set_options(settings)], cluster.work / "source.log").start()
        cluster.cleanup.callback(source.kill)
        create = [str(cluster.ottla), "topic", "create", "payments", "-b", self.source()]
        cluster.wait("the source has its topic", lambda: subprocess.run(create, capture_output=True, check=False).returncode == 0)
        (cluster.work / "source.properties").write_text(f"bootstrap.servers={self.source()}\n")
        cluster.cli("mirror create source --topics payments")
        cluster.cli("mirror status --wait")
        cluster.wait_in_sync()

    def start_copier(self) -> None:
        """Copies a partition of the running load in transactions, and aborts some."""
        script = Path(__file__).parent / "clients" / "copier.py"
        command = [self.workload.commands["librdkafka"][0], str(script), self.cluster.bootstrap(), "orders", "copies", "0", "copier"]
        self.copier = self.cluster.cleanup.enter_context(subprocess.Popen(command, stderr=sys.stdout))
        self.cluster.cleanup.callback(self.copier.kill)

    def has_copied(self, count: int) -> bool:
        if self.copier and self.copier.poll() is not None:
            raise Failure(f"the copier exited with {self.copier.returncode}")
        return len(self.values("copies")) >= count

    def switch(self, binary: Path, *nodes: int, how: signal.Signals = signal.SIGTERM) -> None:
        for n in nodes:
            self.let_clients_reconnect()
            self.cluster.cli(f"broker may-stop {n} --wait")
            with self.live(FAILOVER_BOUND):
                self.cluster.stop(n, how=how)
                self.cluster.binaries[n] = binary
                self.restart(n)
                self.cluster.wait_in_sync()
            self.write()

    def write(self) -> None:
        """Updates every key, feeds the table and the mirror, and adds records that only the object store then has."""
        cluster = self.cluster
        self.generation += 1
        lines = "".join(f"{key}={self.generation}\n" for key in range(KEYS))
        for topic, bootstrap in (("prices", cluster.bootstrap()), ("receipts", cluster.bootstrap()), ("payments", self.source())):
            subprocess.run([cluster.ottla, "produce", topic, "-k", "=", "-b", bootstrap], input=lines, text=True, check=True, capture_output=True)
        self.workload.fill("archive", 50, 1000)
        cluster.wait("the records have left the disks", lambda: not any(cluster.log_bytes(n, "archive-0") for n in NODES))

    def values(self, arguments: str) -> list[str]:
        return self.cluster.cli(f"consume {arguments} --exit-at-end --isolation read-committed -f %v\\n").splitlines()

    def table_rows(self) -> int:
        table = json.loads(self.cluster.cli("topic describe receipts --format json"))["items"][0]["iceberg"]
        return int((table.get("contents") or {}).get("rows", 0))

    def check_data(self, stage: str) -> None:
        cluster, orders = self.cluster, self.values("orders:0")
        cluster.wait("the copier has caught up", lambda: self.has_copied(len(orders)))
        self.expect(orders and self.values("copies")[:len(orders)] == orders, f"{stage}: the transactional copy differs")
        self.expect(self.values("prices")[-KEYS:] == [str(self.generation)] * KEYS, f"{stage}: a key lacks its latest value")
        written = [str(generation) for generation in range(1, self.generation + 1) for _ in range(KEYS)]
        cluster.wait("the mirror has caught up", lambda: len(self.values("payments")) >= len(written))
        self.expect(self.values("payments") == written, f"{stage}: the mirror's copy differs")
        cluster.wait("the table has caught up", lambda: self.table_rows() >= len(written))
        self.expect(self.table_rows() == len(written), f"{stage}: the table has duplicates")
        self.expect(not self.workload.lost(), f"{stage}: records are lost")
        cluster.wait("the cluster is healthy", lambda: cluster.attempt("cluster health").returncode == 0)
        self.compare_replicas(stage)
        print(f"  {stage}: {len(orders)} records copied in transactions")

    def compare_replicas(self, stage: str) -> None:
        """A replica that is briefly behind is skipped, so only that is repeated."""
        def is_complete() -> bool:
            done = self.cluster.attempt("partition verify")
            self.expect("REPLICAS_DIFFER" not in done.stderr, f"{stage}: {done.stderr}")
            return done.returncode == 0

        self.cluster.wait("all replicas are compared", is_complete)

    def maintain(self) -> None:
        """Compacts, scrubs and backs up, which reads the other release's files and leaves new ones."""
        cluster = self.cluster
        cluster.cli("topic compact prices")
        self.expect(len(self.values("prices")) == KEYS, "compaction has left old values")
        cluster.cli("topic compact __consumer_offsets")
        cluster.cli("cluster scrub")
        cluster.cli("cluster backup")
        self.expect(list(cluster.work.glob("store/ottla/*/compacted/0/index-*")), "no compacted topic is backed up")

    def rollback_release(self) -> object:
        return json.loads(self.cluster.cli("cluster health --format json", check=False))["items"][0].get("rollback_release")

    def expect_older_node(self, n: int) -> None:
        """An upgraded controller names the node. An older controller knows no newer release, so the command names it."""
        self.expect_refusal(f"node {n} runs {self.old_release()}", f"the controller runs {self.old_release()}")

    def old_release(self) -> str:
        return subprocess.check_output([str(self.old), "--version"], text=True).split()[1]

    def expect_refusal(self, *causes: str) -> None:
        done = self.cluster.attempt(FINALIZE)
        self.expect(done.returncode and any(cause in done.stderr for cause in causes), f"finalizing was not refused with {causes}: {done.stderr}")


def rollback(run: RollbackRun) -> None:
    cluster, old, new = run.cluster, run.old, run.cluster.ottla
    assert old
    cluster.binaries = dict.fromkeys(NODES, old)
    run.start()
    run.write()
    run.maintain()
    last = cluster.controller()
    run.switch(new, *cluster.others(last))
    run.expect_older_node(last)
    run.switch(new, last)
    run.maintain()
    cluster.cli("cluster finalize-upgrade --dry-run")
    run.expect(run.rollback_release() == run.old_release(), "health does not name the release to roll back to")
    run.check_data("upgraded")

    # An operator may roll back because the new release crashes.
    run.switch(old, 1, how=signal.SIGKILL)
    run.expect_older_node(1)
    run.switch(old, 2, 3)
    cluster.cli("config set --broker default log.retention.ms=86400000")
    run.maintain()
    run.check_data("rolled back")

    run.switch(new, *NODES)
    run.maintain()
    cluster.stop(3)
    run.expect_refusal("node 3 does not respond")
    run.restart(3)
    cluster.wait_in_sync()
    for _repeated in range(2):
        cluster.cli(FINALIZE)
    run.expect(run.rollback_release() is None, "health still asks to finalize")

    cluster.stop(3)
    cluster.binaries[3] = old
    cluster.start(3)
    refused = cluster.running.pop(3)
    run.expect(cluster.eventually(lambda: not refused.is_running(), TIMEOUT), "the old release runs in a finalized cluster")
    run.expect("has finalized release" in cluster.log(3), f"the old release does not say why it exits: {cluster.log(3)[-300:]}")
    cluster.binaries[3] = new
    run.restart(3)
    cluster.wait_in_sync()
    run.write()
    run.check_data("finalized")
    cluster.wait("the metadata has replaced the brokers' files about tables", lambda: not list(cluster.work.rglob("ottla-table*")))
