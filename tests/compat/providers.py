"""The same tests for S3, Azure, Google Cloud Storage and a directory, through the broker's own clients.

Each store must meet the contract in tiering/object-store/tests/stores.rs, and restore a backup, but not while its cluster runs.
All servers listen on loopback, and all credentials are made up.
"""
from __future__ import annotations

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import azurite
import mock_google_storage
import payload
from lost import Cluster
from support.broker import set_options
from support.server import Server
from support.waiting import Waiter

from broker import HERE

BUCKET = "logs"
SETTINGS = {
    "listeners": "PLAINTEXT://127.0.0.1:{port}", "log.dirs": "{dir}", "ottla.http.listener": "", "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": 200, "group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 1,
}
#: More than one part of an upload.
RECORDS, RECORD_BYTES = 100, 100_000
wait_until = Waiter(120, pause=0.3).until


def use_only(credentials: dict[str, str]) -> None:
    """Replaces the cloud credentials and endpoints that this process would pass on."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        del os.environ[name]
    os.environ.update(credentials)


def with_prefix(address: str, prefix: str) -> str:
    return address.replace("?", f"/{prefix}?")


def new_broker(ottla: Path, address: str, folder: Path) -> Server:
    settings = SETTINGS | {"ottla.remote.store": address}
    return Server([str(ottla), "serve", *set_options(settings)], folder)


def check_contract(addresses: list[str]) -> None:
    """The test adds a directory and the simulation's store by itself."""
    # The whole workspace, so that nothing is built with other features.
    command = ["cargo", "test", "--config", ".cargo/test-build.toml", "--quiet", "--locked", "--workspace", "--test", "stores", "--", "--nocapture"]
    environment = os.environ | {"OTTLA_TEST_STORES": ",".join(addresses)}
    done = subprocess.run(command, cwd=HERE.parents[1], env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout, end="", flush=True)
    assert done.returncode == 0 and all(f"{address}: ok" in done.stdout for address in addresses), "a store does not meet the contract"


def contents(cluster: Cluster) -> dict[str, object]:
    records = {topic: cluster.run(f"consume {topic} -o start -e -f %o,%k,%v\\n").stdout for topic in ("events", "accounts")}
    return records | {"offsets": cluster.offsets("readers")}


def fill(cluster: Cluster) -> None:
    """Returns once the store has a tiered topic, a compacted one and a group's offsets."""
    cluster.run("topic create events -p 1 -c remote.storage.enable=true")
    cluster.run("topic create accounts -p 1 -c cleanup.policy=compact")
    cluster.run("produce events -z none", "".join(payload.value("events", 0, number, RECORD_BYTES).decode() + "\n" for number in range(RECORDS)))
    cluster.run("produce accounts -k :", "ann:1\nbob:2\n")
    cluster.run("consume accounts -o start -n 1 --group readers")
    cluster.run("topic set events ottla.remote.copy.max.lag.ms=1000")
    wait_until("the upload", lambda: cluster.told("topic describe events")[0]["partitions"][0]["tier"]["copied"] == RECORDS)
    cluster.run("cluster backup")


def check_refusal(old: Server, new: Server, cluster: Cluster) -> None:
    """A restore into `new` must see the heartbeats of `old`."""
    assert "nothing is restored while they are running" in cluster.run("cluster restore --dry-run --format json").stdout
    with ThreadPoolExecutor(1) as pool:
        restore = pool.submit(cluster.run, "cluster restore --yes", exit=1)
        wait_until("the restore", lambda: restore.done() or "lease has expired" in new.log.read_text())
        # A broker that starts writes its heartbeat at once, and otherwise after 45 s.
        old.kill()
        old.start()
        assert "still writes to this store" in restore.result().stderr
    assert not cluster.told("topic list")


def check_restore(ottla: Path, address: str, folder: Path) -> None:
    with new_broker(ottla, address, folder / "old") as old, new_broker(ottla, address, folder / "new") as new:
        lost, restored = Cluster(ottla, old.bootstrap), Cluster(ottla, new.bootstrap)
        fill(lost)
        before = contents(lost)
        assert before["offsets"] == {("accounts", 0): 1} and before["accounts"] == "0,ann,1\n1,bob,2\n"
        check_refusal(old, new, restored)
        # A clean stop deletes the heartbeat, so the restore does not wait.
        old.stop()
        restored.run("cluster restore --yes")
        after = contents(restored)
        assert after == before, f"{address}: these differ: {[name for name in before if after[name] != before[name]]}"
        restored.run("cluster backup")
        assert "writes, reads, lists and deletes" in restored.run("doctor").stdout
    print(f"{address}: restored", flush=True)


def is_healthy(cluster: Cluster) -> bool:
    return subprocess.run([*cluster.words, "cluster", "health"], capture_output=True, check=False).returncode == 0


def check_health(ottla: Path, address: str, bucket: mock_google_storage.Bucket, folder: Path) -> None:
    """A cluster finds out by itself that its store would fail a restore."""
    bucket.unlisted = re.compile("^faulty/")
    with new_broker(ottla, with_prefix(address, "faulty"), folder) as broker:
        cluster = Cluster(ottla, broker.bootstrap)
        cluster.run("topic create plain -p 1")
        wait_until("the failure", lambda: "a restore from the object store would fail" in broker.log.read_text())
        wait_until("health to fail", lambda: not is_healthy(cluster))
        health = cluster.run("cluster health --format json", exit=3).stdout
        assert "restore_probe" in health and "does not list an object" in health, health
        assert "BACKUP_NOT_RESTORABLE" in cluster.run("cluster backup", exit=1).stderr
        bucket.unlisted = None
        cluster.run("cluster backup")
        wait_until("health to pass", lambda: is_healthy(cluster))
    print("health reports a store that would fail a restore", flush=True)


def run(ottla: Path, s3: str, s3_credentials: dict[str, str], cache: Path, folder: Path) -> None:
    """`s3` is the address of a bucket on a running server."""
    account, directory, bucket = folder / "account.json", folder / "directory", mock_google_storage.Bucket(BUCKET)
    directory.mkdir()
    use_only(s3_credentials | azurite.CREDENTIALS | {"GOOGLE_SERVICE_ACCOUNT": str(account)})
    with azurite.serve(cache, folder, BUCKET) as azure, mock_google_storage.serve(bucket, account) as google, ThreadPoolExecutor(5) as pool:
        # These mostly wait, so they run side by side.
        checks = [pool.submit(check_health, ottla, google, bucket, folder / "faulty")]
        check_contract([s3, azure, google])
        for address in [*(with_prefix(address, "restore") for address in (s3, azure, google)), f"file://{directory}"]:
            checks.append(pool.submit(check_restore, ottla, address, folder / address.partition(":")[0]))
        for check in checks:
            check.result()
