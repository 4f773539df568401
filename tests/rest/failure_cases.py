"""Status 200 means that every record is committed, also while brokers die."""

import http.client
import itertools
import json
import signal
import threading
from concurrent.futures import Future, ThreadPoolExecutor

from deployment import WAIT, Brokers, Run
from kafka_bridge_client import KafkaBridgeProducer, Message
from kafka_bridge_client.exceptions import KafkaBridgeResourceException
from rest_client import JSON, TIMEOUT, Response, fetch_path, kafka_mcp, same
from rest_tools import python_with_kafka_mcp

PARTITIONS = 2
TOPICS = ("orders", "events")


class Load:
    """Writers that send to each broker, and remember every offset that a response reports."""

    def __init__(self, brokers: Brokers) -> None:
        self.brokers, self.stopping = brokers, threading.Event()
        #: The topic, partition, offset and value.
        self.reported: list[tuple[str, int, int, bytes]] = []
        self.successes = dict.fromkeys(itertools.product(brokers.nodes, TOPICS), 0)

    def write(self, node: int, topic: str) -> None:
        for request in itertools.count():
            # The pause limits the rate. Nothing depends on its length.
            if self.stopping.wait(0.02):
                return
            values = [f"{node}-{request}-{index}" for index in range(10)]
            try:
                places = self.send(node, topic, values)
            except (ConnectionError, http.client.HTTPException):
                continue
            self.reported += [(topic, *place, f'"{value}"'.encode()) for place, value in zip(places, values, strict=False) if place]
            self.successes[node, topic] += bool(places) and all(places)

    def send(self, node: int, topic: str, values: list[str]) -> list[tuple[int, int] | None]:
        """Uses v2 for one topic and v3 for the other. Returns each record's partition and offset."""
        api = self.brokers.api(node)
        if topic == TOPICS[0]:
            response = api.post(f"/topics/{topic}", {"records": [{"key": value, "value": value} for value in values]})
            results = json.loads(response.body).get("offsets", [])
        else:
            response = api.produce_v3(topic, *({part: {"type": "JSON", "data": value} for part in ("key", "value")} for value in values))
            results = response.lines(response.status)
        places = [None if one.get("offset") is None else (one.get("partition", one.get("partition_id")), one["offset"]) for one in results]
        same(response.status, 200 if len(places) == len(values) and all(places) else 503, f"the status of {response}")
        return places

    def wait_for_progress(self, writers: list[Future[None]]) -> None:
        before = {writer: count for writer, count in self.successes.items() if self.brokers.nodes[writer[0]].is_running()}
        WAIT.until("writes through each running broker", lambda: any(writer.done() for writer in writers)
                   or all(self.successes[writer] >= count + 5 for writer, count in before.items()))
        for writer in filter(Future.done, writers):
            writer.result()


def killed_leaders(run: Run) -> None:
    """Leaders are killed and stopped under load. Every reported offset holds its record, and a fetch reads the same."""
    brokers = run.cluster()
    for topic in TOPICS:
        brokers.create(topic, PARTITIONS)
    load = Load(brokers)
    with ThreadPoolExecutor(len(load.successes)) as pool:
        writers = [pool.submit(load.write, *writer) for writer in load.successes]
        try:
            for turn, how in enumerate((signal.SIGKILL, signal.SIGKILL, signal.SIGTERM, signal.SIGKILL)):
                load.wait_for_progress(writers)
                leader = brokers.nodes[WAIT.until("leaders", lambda: found if min(found := brokers.leaders(TOPICS[0])) >= 0 else None)[turn % PARTITIONS]]
                leader.stop(how)
                load.wait_for_progress(writers)
                leader.start(TIMEOUT)
            load.wait_for_progress(writers)
        finally:
            load.stopping.set()
    for writer in writers:
        writer.result()
    stored = set()
    for topic, partition in itertools.product(TOPICS, range(PARTITIONS)):
        records = [(record.offset, record.value) for record in brokers.consume(topic, partition)]
        fetched = brokers.api().page_through(topic, partition, JSON)
        same([(record["offset"], json.dumps(record["value"]).encode()) for record in fetched], records, f"a fetch of {topic}:{partition}")
        stored |= {(topic, partition, *record) for record in records}
    same([record for record in load.reported if record not in stored], [], "reported records that are not at their offset")


def fetch_failover(run: Run) -> None:
    """A waiting fetch outlives the partition's leader, and gets 503 when its own broker stops."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    waiting = api.send("GET", fetch_path(topic, 0, timeout=20_000), headers={"Accept": JSON})
    api.offsets(topic)
    brokers.nodes[1].kill()
    api.produce(topic, "after").json()
    same(Response.read(waiting).json()[0]["value"], "after", "the first record")
    brokers.nodes[1].start(TIMEOUT)
    kept = api.keep_alive()
    waiting = kept.send("GET", fetch_path(topic, kept.offsets(topic)[1], timeout=20_000))
    api.offsets(topic)
    brokers.nodes[0].stop()
    same(brokers.nodes[0].process.returncode, 0, "the exit status")
    Response.read(waiting).json(503)


def no_majority(run: Run) -> None:
    """Without a majority, no request gets 200, on a leader or a follower, and both Python clients raise an error."""
    python_with_kafka_mcp()
    brokers = run.cluster()
    api, topic = brokers.api(1), brokers.create("orders", 2)
    api.produce(topic, "before").json()
    for node in (0, 2):
        brokers.nodes[node].kill()
    with ThreadPoolExecutor(6) as pool:
        v2 = [pool.submit(api.post, f"/topics/{topic}/partitions/{partition}", {"records": [{"value": 1}]}) for partition in (0, 1)]
        v3 = [pool.submit(api.produce_v3, topic, {"partition_id": partition, "value": {"type": "JSON", "data": 1}}) for partition in (0, 1)]
        bridge = pool.submit(KafkaBridgeProducer(api.url, TIMEOUT).send, topic, Message(key=None, value="lost"))
        mcp = pool.submit(kafka_mcp, api, [{"topic": topic, "value": 1}])
    for request in v2:
        same([(one["offset"], one["error_code"]) for one in request.result().json(503)["offsets"]], [(None, 50003)], "the v2 result")
    for request in v3:
        same(request.result().json(503)["error_code"], 503, "the v3 result")
    assert isinstance(bridge.exception(), KafkaBridgeResourceException), bridge.exception()
    # This client gives up after five seconds, before the broker does.
    assert "raised" in mcp.result()[0], mcp.result()
    brokers.nodes[0].start(TIMEOUT)
    WAIT.until("a write with a majority", lambda: api.produce(topic, "after").json())
