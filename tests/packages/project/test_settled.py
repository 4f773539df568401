"""After `settled`, a consumer that starts at the end of its partitions reads what is sent next."""
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from queue import Queue
from threading import Event

import pytest
from confluent_kafka import Consumer, Message, Producer, ShareConsumer, TopicPartition
from ottla import Broker


@contextmanager
def polling(poll: Callable[[], list[Message]]) -> Iterator[Queue[Message]]:
    """Polls in a thread until the block ends."""
    received: Queue[Message] = Queue()
    stop = Event()

    def run() -> None:
        while not stop.is_set():
            for message in poll():
                received.put(message)

    with ThreadPoolExecutor() as threads:
        running = threads.submit(run)
        try:
            yield received
        finally:
            stop.set()
            running.result()


def send(ottla: Broker, value: str) -> None:
    producer = Producer({"bootstrap.servers": ottla.bootstrap, "linger.ms": 0})
    producer.produce("orders", value)
    assert producer.flush(10) == 0


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_consumer_reads_what_is_sent_afterwards(ottla: Broker, protocol: str) -> None:
    ottla.topic("orders", partitions=2)
    # Widens the gap between the assignment and the choice of the offset.
    ottla.fault("ListOffsets", delay="200ms")
    with closing(Consumer({"bootstrap.servers": ottla.bootstrap, "group.id": "shop", "group.protocol": protocol})) as consumer:
        consumer.subscribe(["orders"])
        with polling(lambda: consumer.consume(1, 0.05)) as received:
            ottla.settled("shop", members=1)
            send(ottla, "first")
            assert received.get(timeout=10).value() == b"first"


def test_a_share_consumer_reads_what_is_sent_afterwards(ottla: Broker) -> None:
    ottla.topic("orders", partitions=2)
    ottla.fault("ShareFetch", delay="200ms")
    with ShareConsumer({"bootstrap.servers": ottla.bootstrap, "group.id": "shop"}) as consumer:
        consumer.subscribe(["orders"])
        with polling(lambda: list(consumer.poll(0.05))) as received:
            ottla.settled("shop", members=1)
            send(ottla, "first")
            assert received.get(timeout=10).value() == b"first"
            ottla.settled("shop", lag=0)


def test_a_paused_consumer_gets_a_warning(ottla: Broker) -> None:
    ottla.topic("orders")
    assigned = Event()

    def pause(consumer: Consumer, partitions: list[TopicPartition]) -> None:
        consumer.assign(partitions)
        consumer.pause(partitions)
        assigned.set()

    with closing(Consumer({"bootstrap.servers": ottla.bootstrap, "group.id": "shop", "client.id": "till"})) as consumer:
        consumer.subscribe(["orders"], on_assign=pause)
        with polling(lambda: consumer.consume(1, 0.05)):
            assert assigned.wait(30)
            with pytest.warns(UserWarning, match="client till has not fetched orders-0.*paused"):
                assert ottla.settled("shop", within="200ms") == [{"client": "till", "partitions": ["orders-0"]}]
