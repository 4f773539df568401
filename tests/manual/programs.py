"""The programs on a machine's PATH: `ottla`, Apache Kafka's scripts over Maven's jars, an S3 server, and readers of Iceberg tables."""
import runpy
import shlex
import subprocess
from pathlib import Path

from pages import ROOT
from support.tools import jars, java, packages

CACHE = ROOT / "target/compat"
TOOLS = "org.apache.kafka.tools"
#: The main class of each script in Kafka's bin folder that the manual names.
KAFKA_SCRIPTS = {
    "connect-mirror-maker": "org.apache.kafka.connect.mirror.MirrorMaker",
    "kafka-acls": f"{TOOLS}.AclCommand",
    "kafka-broker-api-versions": f"{TOOLS}.BrokerApiVersionsCommand",
    "kafka-cluster": f"{TOOLS}.ClusterTool",
    "kafka-configs": f"{TOOLS}.ConfigCommand",
    "kafka-console-consumer": f"{TOOLS}.consumer.ConsoleConsumer",
    "kafka-console-producer": f"{TOOLS}.ConsoleProducer",
    "kafka-console-share-consumer": f"{TOOLS}.consumer.ConsoleShareConsumer",
    "kafka-consumer-groups": f"{TOOLS}.consumer.group.ConsumerGroupCommand",
    "kafka-consumer-perf-test": f"{TOOLS}.ConsumerPerformance",
    "kafka-delegation-tokens": f"{TOOLS}.DelegationTokenCommand",
    "kafka-delete-records": f"{TOOLS}.DeleteRecordsCommand",
    "kafka-dump-log": f"{TOOLS}.DumpLogSegments",
    "kafka-features": f"{TOOLS}.FeatureCommand",
    "kafka-get-offsets": f"{TOOLS}.GetOffsetShell",
    "kafka-leader-election": f"{TOOLS}.LeaderElectionCommand",
    "kafka-log-dirs": f"{TOOLS}.LogDirsCommand",
    "kafka-metadata-quorum": f"{TOOLS}.MetadataQuorumCommand",
    "kafka-metadata-shell": "org.apache.kafka.shell.MetadataShell",
    "kafka-producer-perf-test": f"{TOOLS}.ProducerPerformance",
    "kafka-reassign-partitions": f"{TOOLS}.reassign.ReassignPartitionsCommand",
    "kafka-replica-verification": f"{TOOLS}.ReplicaVerificationTool",
    "kafka-server-start": "kafka.Kafka",
    "kafka-share-groups": f"{TOOLS}.consumer.group.ShareGroupCommand",
    "kafka-storage": "kafka.tools.StorageTool",
    "kafka-topics": f"{TOOLS}.TopicCommand",
    "kafka-transactions": f"{TOOLS}.TransactionsCommand",
}


def write_script(file: Path, command: list[str]) -> None:
    file.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    file.chmod(0o755)


def install(folder: Path, ottla: Path, *, with_s3: bool) -> None:
    """Fills the folder. The downloads are shared with the steps of tests/compat."""
    kafka, mirror_maker = (jars(CACHE, profile) for profile in ("kafka", "mirror-maker"))
    (folder / "ottla").symlink_to(ottla)
    for name, main in KAFKA_SCRIPTS.items():
        libraries = mirror_maker if name == "connect-mirror-maker" else kafka
        # The performance data would go to the host's /tmp.
        write_script(folder / name, java(libraries, "512m", "WARN", "-XX:-UsePerfData", main))
        (folder / f"{name}.sh").symlink_to(name)
    if with_s3:
        (folder / "versitygw").symlink_to(runpy.run_path(str(ROOT / "tests/compat/objects"))["versitygw"](CACHE))


def install_table_readers(folder: Path) -> None:
    """Adds DuckDB's CLI and a Python with PyIceberg. They share their packages with tests/iceberg, and download nothing when they run."""
    tools = runpy.run_path(str(ROOT / "tests/iceberg/iceberg_tools.py"))
    python = tools["python"]()
    duckdb = packages(CACHE, f"duckdb-cli=={tools['DUCKDB']}") / "duckdb_cli/duckdb"
    subprocess.run([python, "-Bc", "import iceberg_tools; iceberg_tools.duckdb_connection()"], cwd=tools["HERE"], check=True)
    extensions = str(python.parents[1] / "duckdb-extensions").replace("'", "''")
    settings = f"SET extension_directory = '{extensions}'; SET autoinstall_known_extensions = false"
    write_script(folder / "duckdb", [str(duckdb), "-cmd", settings])
    write_script(folder / "python-with-pyiceberg", [str(python)])
