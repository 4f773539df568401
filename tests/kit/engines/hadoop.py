"""Hadoop: Flume's Kafka source and HDFS sink copy a topic to a mini HDFS cluster, while the broker restarts."""

import collections
import json
import urllib.request

import shop
from engine import http, retry, same
from support.ports import reserve_port

import packages

HADOOP, FLUME = "3.4.2", "1.11.0"
SOURCE = f"org.apache.hadoop:hadoop-client-minicluster {HADOOP}, org.apache.flume:flume-ng-node {FLUME} (Maven)"
JAVA = ["nice", "-n", "4", "java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
# In the format that Run.complaint() searches.
LOGGING = """\
log4j.rootLogger=INFO,out
log4j.appender.out=org.apache.log4j.ConsoleAppender
log4j.appender.out.layout=org.apache.log4j.PatternLayout
log4j.appender.out.layout.ConversionPattern=%d %p %c{1}: %m%n
"""
PARTITIONS = 4
DIRECTORY = "/orders"


def install():
    """The folders with Hadoop's jars and with Flume's."""
    parts = [f"org.apache.hadoop:hadoop-client-{part}:{HADOOP}" for part in ("api", "runtime", "minicluster")]
    # WebHDFS needs JAXB, which the JDK no longer has.
    hadoop = packages.jars(f"hadoop-minicluster-{HADOOP}", *parts, "org.slf4j:slf4j-reload4j:1.7.36", "javax.xml.bind:jaxb-api:2.3.1")
    flume = packages.jars(
        f"flume-{FLUME}",
        f"org.apache.flume:flume-ng-node:{FLUME}",
        f"org.apache.flume.flume-ng-sources:flume-kafka-source:{FLUME}",
        f"org.apache.flume.flume-ng-sinks:flume-hdfs-sink:{FLUME}",
    )
    return hadoop, flume


def start_java(r, name, jar_folders, *args):
    logging = r.folder / f"{name}-log4j.properties"
    logging.write_text(LOGGING)
    class_path = ":".join(f"{folder}/*" for folder in jar_folders)
    return r.start(name, *JAVA, f"-Dlog4j.configuration={logging.as_uri()}", f"-Djava.io.tmpdir={r.folder}", "-cp", class_path, *args)


def require_running(process, name):
    """Raises no AssertionError, so that retry() stops waiting."""
    if process.poll() is not None:
        raise RuntimeError(f"{name} ended with {process.returncode}")


class Hdfs:
    """A NameNode and a DataNode on 127.0.0.1. The checks read its files through WebHDFS."""

    def __init__(self, r):
        hadoop, _ = install()
        details, http_port = r.folder / "hdfs.json", reserve_port()
        options = ["-D", f"hdfs.minidfs.basedir={r.folder / 'hdfs'}", "-format", "-httpport", http_port, "-writeDetails", details]
        process = start_java(r, "hdfs", [hadoop], "org.apache.hadoop.test.MiniDFSClusterManager", *options)

        def port():
            require_running(process, "HDFS")
            assert details.exists() and details.read_text().endswith("}"), "HDFS has not started"
            return json.loads(details.read_text())["namenode_port"]

        self.path = f"hdfs://127.0.0.1:{retry(port, 60)}{DIRECTORY}"
        self.url = f"http://127.0.0.1:{http_port}/webhdfs/v1{DIRECTORY}"

    def lines(self):
        """The lines of the files that the sink has closed."""
        lines = []
        for file in http("GET", f"{self.url}?op=LISTSTATUS")["FileStatuses"]["FileStatus"]:
            if not file["pathSuffix"].endswith(".tmp"):
                with urllib.request.urlopen(f"{self.url}/{file['pathSuffix']}?op=OPEN", timeout=30) as response:
                    lines += response.read().decode().splitlines()
        return lines


def start_flume(r, topic, group, hdfs):
    consumer = {**r.java, "group.id": group, "auto.offset.reset": "earliest"}
    source = {
        "type": "org.apache.flume.source.kafka.KafkaSource",
        "channels": "memory",
        "batchSize": 100,
        "kafka.topics": topic,
        "kafka.bootstrap.servers": consumer.pop("bootstrap.servers"),
        **{f"kafka.consumer.{key}": value for key, value in consumer.items()},
    }
    sink = {
        "type": "hdfs",
        "channel": "memory",
        "hdfs.path": hdfs.path,
        "hdfs.fileType": "DataStream",
        "hdfs.minBlockReplicas": 1,
        "hdfs.rollInterval": 2,
        "hdfs.rollCount": 0,
        "hdfs.rollSize": 0,
    }
    # The channel holds all records of the case, so it never refuses a batch.
    parts = {"sources.kafka": source, "channels.memory": {"type": "memory", "capacity": 50_000}, "sinks.hdfs": sink}
    config = dict(part.split(".") for part in parts)
    config |= {f"{part}.{key}": value for part, settings in parts.items() for key, value in settings.items()}
    file = r.folder / "flume.properties"
    file.write_text("".join(f"agent.{key}={value}\n" for key, value in config.items()))
    return start_java(r, "flume", install(), "org.apache.flume.node.Application", "--name", "agent", "--conf-file", file, "--no-reload-conf")


def topic_to_hdfs_across_a_broker_restart(r):
    """HDFS gets all 20,000 records, and the group commits them. Flume delivers at least once, so it may repeat uncommitted ones."""
    records = [json.dumps(order, ensure_ascii=False) for order in shop.orders(r.random, 20_000)]
    topic, group, hdfs = r.topic("orders", PARTITIONS), r.name("readers"), Hdfs(r)
    flume = start_flume(r, topic, group, hdfs)

    def write(some):
        for partition in range(PARTITIONS):
            r.write(topic, ((None, record) for record in some[partition::PARTITIONS]), partition)

    def copied(wanted):
        require_running(flume, "Flume")
        copies = collections.Counter(hdfs.lines())
        same(sorted(copies), sorted(wanted), "records in HDFS")
        same(r.committed(group, topic), len(wanted), "committed offsets")
        return copies

    committed = records[:10_000]
    write(committed)
    retry(lambda: copied(committed), 45)
    # The restart does not wait for Flume to copy these.
    write(records[10_000:15_000])
    r.restart_brokers()
    write(records[15_000:])
    copies = retry(lambda: copied(records), 45)
    same([record for record in committed if copies[record] > 1], [], "committed records copied twice")
    return f"{len(records)} records, {copies.total() - len(records)} copied twice"


CASES = [topic_to_hdfs_across_a_broker_restart]
