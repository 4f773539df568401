"""Copies one partition to another topic in transactions, with its offsets: BOOTSTRAP INPUT OUTPUT PARTITION NAME.

On librdkafka, until it is killed. What its library calls fatal ends it with 1.
"""
import os, random, sys, threading

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

bootstrap, source, target, part, name = sys.argv[1:4] + [int(sys.argv[4]), sys.argv[5]]
BASE = {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 2000}
COORDINATOR_MOVED = {KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
                     KafkaError._TRANSPORT, KafkaError._WAIT_COORD, KafkaError._TIMED_OUT}
consumer = Consumer({**BASE, "group.id": name, "enable.auto.commit": False, "isolation.level": "read_committed", "auto.offset.reset": "earliest"})
producer = Producer({**BASE, "transactional.id": name, "transaction.timeout.ms": 10000})


def insist(step, *args):
    """Until the outcome is known: what may be repeated is."""
    while True:
        try:
            return step(*args)
        except KafkaException as failed:
            # librdkafka marks only errors of its transactional calls as retriable.
            if not (failed.args[0].retriable() or step == consumer.committed and failed.args[0].code() in COORDINATOR_MOVED):
                raise


def restart():
    print("the copier restarts, because send_offsets_to_transaction hangs", file=sys.stderr, flush=True)
    os.execv(sys.executable, [sys.executable, *sys.argv])


def send_offsets(offsets):
    """The call ignores its timeout, and hangs if a Metadata response has omitted the group's last coordinator:
    https://github.com/confluentinc/librdkafka/issues/5511. The restart precedes the transaction's timeout."""
    watchdog = threading.Timer(7, restart)
    watchdog.start()
    try:
        insist(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata(), 30)
    finally:
        watchdog.cancel()


def resume():
    """Goes on at what is committed; there is no other memory."""
    at = insist(consumer.committed, [TopicPartition(source, part)], 30)[0].offset
    consumer.assign([TopicPartition(source, part, max(at, 0))])


insist(producer.init_transactions, 60)
resume()
while True:
    records = [m for m in consumer.consume(random.choice([1, 20, 200]), 0.2) if m.error() is None]
    if not records:
        continue
    producer.begin_transaction()
    try:
        for record in records:
            producer.produce(target, record.value(), partition=part)
        send_offsets([TopicPartition(source, part, records[-1].offset() + 1)])
        if random.random() < 0.2:
            insist(producer.abort_transaction, 30)
            resume()
        else:
            insist(producer.commit_transaction, 30)
    except KafkaException as failed:
        if not failed.args[0].txn_requires_abort():
            print(failed, file=sys.stderr, flush=True)
            sys.exit(1)
        insist(producer.abort_transaction, 30)
        resume()
