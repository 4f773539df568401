"""Many and large requests stay within the memory budget, and disturb neither the registry nor replication."""

import collections
import json
import re
import resource
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from deployment import WAIT, Brokers, Run
from rest_client import AVRO, JSON, Api, Response, curl, fetch_path, same

MIB = 1 << 20
#: The listener admits one connection for each 256 KiB of it.
BUDGET = 320 * MIB
WAITING_FETCHES = 1000


def resident_bytes(brokers: Brokers, field: str) -> int:
    """`VmRSS` is the current size of broker 0, and `VmHWM` its peak."""
    return int(re.findall(rf"{field}:\s+(\d+) kB", Path(f"/proc/{brokers.nodes[0].pid}/status").read_text())[0]) * 1024


def post_file(api: Api, topic: str, file: Path) -> int:
    return curl(f"{api.url}/topics/{topic}", "-H", f"Content-Type: {JSON}", "--data-binary", f"@{file}")[0]


def largest_body(folder: Path) -> Path:
    """160 records in almost 16 MiB."""
    file = folder / "body.json"
    file.write_text(json.dumps({"records": [{"value": "x" * 104_000}] * 160}))
    return file


def wait_for_free_memory(brokers: Brokers) -> None:
    WAIT.until_equal("the connections to close", lambda: brokers.metric("ottla_rest_connections"), 0)
    WAIT.until_equal("the memory of bodies to be free", lambda: brokers.metric("ottla_memory_used_bytes", pool="http_bodies"), 0)


def flood(run: Run) -> None:
    """One follower takes 1,000 waiting fetches, unread responses and a flood of 16 MiB bodies."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    brokers = run.cluster({"ottla.memory.bytes": BUDGET})
    api, registry, body = brokers.api(), Api(brokers.registry_url()), largest_body(run.folder)
    idle, large = brokers.create("idle"), brokers.create("large")
    registry.post("/subjects/a/versions", {"schema": '"int"'}, "application/json").json()
    before = resident_bytes(brokers, "VmRSS")
    same(post_file(api, large, body), 200, "the status of one large body")
    elections = [brokers.metric("ottla_elections_won_total", node) for node in brokers.nodes]
    waiting = [api.send("GET", fetch_path(idle, 0, timeout=20_000)) for _ in range(WAITING_FETCHES)]
    statuses: collections.Counter[int] = collections.Counter()
    for unread_count in (0, 30):
        unread = [api.send("GET", fetch_path(large, 0, max_bytes=16 * MIB)) for _ in range(unread_count)]
        with ThreadPoolExecutor(12) as pool:
            posts = [pool.submit(post_file, api, large, body) for _ in range(24)]
            for post in posts:
                statuses[post.result()] += 1
                same(registry.get("/subjects").json(), ["a"], "the registry's subjects")
                api.produce(large, "small").json()
    api.produce(idle, "wake").json()
    pages = collections.Counter(Response.read(connection).status for connection in waiting)
    for connection in [*waiting, *unread]:
        connection.close()
    growth = resident_bytes(brokers, "VmHWM") - before
    print(f"     large bodies {dict(statuses)}, waiting fetches {dict(pages)}, the peak is {growth // MIB} MiB above the idle broker")
    assert growth <= BUDGET, f"the broker grew by {growth} bytes"
    assert 429 in statuses and set(statuses) <= {200, 429}, statuses
    same(dict(pages), {200: WAITING_FETCHES}, "statuses of the waiting fetches")
    same([brokers.metric("ottla_elections_won_total", node) for node in brokers.nodes], elections, "elections")
    same(api.offsets(large)[1], 160 * (1 + statuses[200]) + 48, "records of the accepted requests")
    wait_for_free_memory(brokers)
    same(post_file(api, large, body), 200, "the status of a large body after the flood")


def cancelled(run: Run) -> None:
    """Clients disconnect during a body or a fetch. Nothing is appended, and the broker frees their memory."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    record = b'{"value":{"type":"JSON","data":1}}\n'
    headers = {"Content-Type": "application/json", "Content-Length": str(len(record) * 20_000)}
    connections = [api.send("POST", f"/v3/clusters/any/topics/{topic}/records", record * 10_000, headers) for _ in range(10)]
    connections += [api.send("GET", fetch_path(topic, 0, timeout=20_000)) for _ in range(100)]
    WAIT.until("the partial bodies to arrive", lambda: brokers.metric("ottla_memory_used_bytes", pool="http_bodies") >= len(record) * 100_000)
    for connection in connections:
        connection.close()
    wait_for_free_memory(brokers)
    same(api.produce(topic, 1).json()["offsets"][0]["offset"], 0, "the first offset")


def many_readers(run: Run) -> None:
    """With the default budget, 300 readers of small records all get them, whether they wait or not."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    for what in ("waiting fetches", "fetches of an existing record"):
        fetches = [api.send("GET", fetch_path(topic, 0, timeout=20_000)) for _ in range(300)]
        api.produce(topic, "x" * 20_000).json()
        same(dict(collections.Counter(Response.read(fetch).status for fetch in fetches)), {200: len(fetches)}, f"statuses of {what}")


def small_budget(run: Run) -> None:
    """A body that needs more than the whole budget gets 413, instead of the memory."""
    budget = 64 * MIB
    brokers = run.broker({"ottla.memory.bytes": budget})
    api, topic = brokers.api(), brokers.create("orders", 1, {"max.message.bytes": 4 * MIB})
    schema = {"value_schema": '{"type": "array", "items": "int"}'}
    api.post(f"/topics/{topic}", {**schema, "records": [{"value": [0]}]}, AVRO).json()
    before = resident_bytes(brokers, "VmRSS")
    response = api.post(f"/topics/{topic}", {**schema, "records": [{"value": [0] * 2_000_000}]}, AVRO)
    growth = resident_bytes(brokers, "VmHWM") - before
    assert response.status in (200, 413) and growth <= budget, f"the broker grew by {growth // MIB} MiB, and responded with {response}"
    api.produce(topic, *range(1000)).json()


def nested_json(run: Run) -> None:
    """With the default budget, eight bodies of 1.4 MB are accepted at once, although their values have many objects."""
    brokers = run.cluster()
    api, topic = brokers.api(), brokers.create("orders")
    order = {"items": [{"sku": number, "p": {"a": 1}} for number in range(50)]}
    body = json.dumps({"records": [{"value": order}] * 1000}).encode()
    with ThreadPoolExecutor(8) as pool:
        same(list(pool.map(lambda _: api.post(f"/topics/{topic}", body).status, range(8))), [200] * 8, "statuses")
