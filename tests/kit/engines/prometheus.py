"""Prometheus reads /metrics of Ottla while a load runs: is it well-formed, is it true, and which panels of Strimzi's dashboards have data?

Left out are the panels about containers, volumes and the JVM, and the selectors by namespace and pod.
"""

import json
import subprocess
import time
import urllib.parse
import urllib.request

import engine
import shop
from confluent_kafka import Consumer
from engine import http, retry
from support.ports import reserve_port

import packages

VERSION = "2.42.0"
SOURCE = f"prometheus {VERSION} (Debian)"


def value(metric, by=""):
    return f"sum by ({by}) ({metric})"


def rate(metric, by=""):
    return f"sum by ({by}) (rate({metric}[10s]))"


TOPICS, RAFT, CHANNEL = "kafka_server_brokertopicmetrics_", "kafka_server_raftmetrics_", "kafka_server_raftchannelmetrics_"
KAFKA = {
    "choice of the topic": value("kafka_cluster_partition_replicascount", "topic"),
    "brokers online": value("kafka_server_replicamanager_leadercount"),
    "active controllers": value("kafka_controller_kafkacontroller_activecontrollercount"),
    "unclean elections": rate("kafka_controller_controllerstats_uncleanleaderelections_total"),
    "replicas online": value("kafka_server_replicamanager_partitioncount"),
    "under-replicated": value("kafka_server_replicamanager_underreplicatedpartitions"),
    "at min ISR": value("kafka_cluster_partition_atminisr"),
    "under min ISR": value("kafka_cluster_partition_underminisr"),
    "offline partitions": value("kafka_controller_kafkacontroller_offlinepartitionscount"),
    "open files": value("process_open_fds"),
    "bytes in": rate(TOPICS + 'bytesin_total{topic!=""}'),
    "bytes out": rate(TOPICS + 'bytesout_total{topic!=""}'),
    "messages in": rate(TOPICS + 'messagesin_total{topic!=""}'),
    "produce requests": rate(TOPICS + 'totalproducerequests_total{topic!=""}'),
    "failed produce requests": rate(TOPICS + 'failedproducerequests_total{topic!=""}'),
    "fetch requests": rate(TOPICS + 'totalfetchrequests_total{topic!=""}'),
    "failed fetch requests": rate(TOPICS + 'failedfetchrequests_total{topic!=""}'),
    "network threads idle": value("kafka_network_socketserver_networkprocessoravgidle_percent"),
    "request handlers idle": value("kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent"),
    "disk writes": rate("kafka_server_kafkaserver_linux_disk_write_bytes"),
    "disk reads": rate("kafka_server_kafkaserver_linux_disk_read_bytes"),
    "connections by listener": value('kafka_server_socket_server_metrics_connection_count{listener!=""}', "listener"),
    "log size": value('kafka_log_log_size{topic!="",partition!=""}', "topic, partition"),
}
EXPORTER = {
    "choice of the cluster": value("kafka_broker_info"),
    "topics and partitions": value("kafka_topic_partitions", "topic"),
    "replicas": value("kafka_topic_partition_replicas"),
    "in-sync replicas": value("kafka_topic_partition_in_sync_replica"),
    "under-replicated": value("kafka_topic_partition_under_replicated_partition"),
    "at min ISR": value("kafka_cluster_partition_atminisr"),
    "under min ISR": value("kafka_cluster_partition_underminisr"),
    "not on the preferred node": value("kafka_topic_partition_leader_is_preferred < bool 1"),
    "messages in": rate("kafka_topic_partition_current_offset", "topic"),
    "messages consumed": rate('kafka_consumergroup_current_offset{consumergroup!=""}', "consumergroup, topic"),
    "lag": value('kafka_consumergroup_lag{consumergroup!=""}', "consumergroup, topic"),
    "lag by partition": value('kafka_consumergroup_lag{partition!=""}', "consumergroup, topic, partition"),
    "newest offsets": value("kafka_topic_partition_current_offset", "topic, partition"),
    "oldest offsets": value("kafka_topic_partition_oldest_offset", "topic, partition"),
}
KRAFT = {
    "open files": value("process_open_fds"),
    **{
        name.replace("_", " "): value(RAFT + name)
        for name in (
            "append_records_rate",
            "fetch_records_rate",
            "commit_latency_avg",
            "current_state",
            "current_leader",
            "current_vote",
            "current_epoch",
            "high_watermark",
            "log_end_offset",
        )
    },
    **{name.replace("_", " "): rate(f"{CHANNEL}{name}_total") for name in ("incoming_byte", "outgoing_byte", "request", "response")},
}


def install():
    return packages.debian("prometheus") / "usr" / "bin"


class Watched:
    """A Prometheus that reads the broker every second, and a load: half of what is written is read by a group."""

    def __init__(self, r):
        assert r.http, "give --http, the address of the broker's metrics"
        self.r, self.url = r, f"http://127.0.0.1:{reserve_port()}"
        target = r.http.removeprefix("http://").split("/")[0]
        config = r.folder / "prometheus.yml"
        config.write_text(
            json.dumps(
                {
                    "global": {"scrape_interval": "1s", "scrape_timeout": "1s"},
                    "scrape_configs": [{"job_name": "broker", "static_configs": [{"targets": [target]}]}],
                }
            )
        )
        r.start(
            "prometheus",
            install() / "prometheus",
            f"--config.file={config}",
            f"--storage.tsdb.path={r.folder / 'data'}",
            f"--web.listen-address={self.url.removeprefix('http://')}",
        )
        retry(lambda: http("GET", f"{self.url}/api/v1/status/runtimeinfo"), 20)
        self.topic, self.group, self.written, self.read = r.topic("orders", 4), r.name("group"), 0, 0
        self.load()

    def load(self, seconds=12):
        c = Consumer({**self.r.client, "group.id": self.group, "auto.offset.reset": "earliest", "enable.auto.commit": False})
        c.subscribe([self.topic])
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.r.write(self.topic, [(str(o["order"]), json.dumps(o)) for o in shop.orders(self.r.random, 200)])
            self.written += 200
            got = c.consume(100, timeout=0.5)
            if got:
                c.commit(asynchronous=False)
            self.read += len(got)
        c.close()

    def ask(self, query):
        """The series that a query gives now, with their values."""
        answer = http("GET", f"{self.url}/api/v1/query?query={urllib.parse.quote(query)}")
        return [float(s["value"][1]) for s in answer["data"]["result"]]


def panels(r, queries):
    w = Watched(r)
    empty = [name for name, query in queries.items() if not w.ask(query)]
    assert not empty, f"{len(queries) - len(empty)} of {len(queries)} panels have data; empty: {', '.join(empty)}"
    return f"all {len(queries)} panels have data"


def promtool_check(r):
    """Prometheus' own linter has nothing to say of the text format, which it reads, but for a name that Strimzi's dashboards want."""
    asked = urllib.request.Request(f"{r.http}/metrics", headers={"Accept": "text/plain;version=0.0.4"})
    with urllib.request.urlopen(asked, timeout=10) as a:
        kind, text = a.headers["Content-Type"], a.read()
    done = subprocess.run([install() / "promtool", "check", "metrics"], input=text, capture_output=True, check=False)
    said = [line for line in (done.stdout + done.stderr).decode().splitlines() if "socket_server_metrics_connection_count" not in line]
    assert not said, f"asked for text/plain, got {kind}; {len(said)} remarks: " + " | ".join(said[:12])


def numbers_are_true(r):
    """Records, offsets and lag are those of the load."""
    w = Watched(r)
    for query, want in {
        f'sum({TOPICS}messagesin_total{{topic="{w.topic}"}})': w.written,
        f'sum(kafka_topic_partition_current_offset{{topic="{w.topic}"}})': w.written,
        f'sum(kafka_consumergroup_current_offset{{consumergroup="{w.group}"}})': w.read,
        f'sum(kafka_consumergroup_lag{{consumergroup="{w.group}"}})': w.written - w.read,
        "up": 1,
    }.items():
        retry(lambda query=query, want=want: engine.same(w.ask(query), [want], query), 5)


def strimzi_kafka(r):
    return panels(r, KAFKA)


def strimzi_kafka_exporter(r):
    return panels(r, EXPORTER)


def strimzi_kraft(r):
    return panels(r, KRAFT)


CASES = [promtool_check, numbers_are_true, strimzi_kafka, strimzi_kafka_exporter, strimzi_kraft]
