"""Many tests at a time, each with a broker of its own, in every language; and a runner that is killed in the midst of them.

Owns what each test does: it starts a broker, has one Produce request go wrong, and sends a record all the same. Never installs anything.
"""
from __future__ import annotations

import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from support.waiting import Waiter

PYTHON = """
import pytest
from confluent_kafka import Producer


@pytest.mark.parametrize("number", range(TESTS))
def test_orders(ottla, number):
    fault = ottla.fault("Produce", error="NOT_LEADER_OR_FOLLOWER")
    producer = Producer({"bootstrap.servers": ottla.bootstrap, "retry.backoff.ms": 10})
    producer.produce("orders", str(number))
    assert producer.flush(60) == 0 and fault.hits == 1
"""
NODE = """
const assert = require('node:assert');
const { describe, test } = require('node:test');
const { Kafka, logLevel } = require('kafkajs');
const ottla = require('ottla/node-test');

describe('orders', { concurrency: AT_ONCE }, () => {
  for (let number = 0; number < TESTS; number += 1) {
    test(`orders ${number}`, async (t) => {
      const broker = await ottla(t);
      await broker.topic('orders');
      const fault = await broker.fault({ api: 'Produce', error: 'NOT_LEADER_OR_FOLLOWER' });
      const producer = new Kafka({ brokers: broker.brokers, logLevel: logLevel.NOTHING, retry: { initialRetryTime: 10 } }).producer();
      await producer.connect();
      await producer.send({ topic: 'orders', messages: [{ value: String(number) }] });
      await producer.disconnect();
      assert.equal(await fault.hits(), 1);
    });
  }
});
"""
JAVA = """package project;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import ottla.Fault;
import ottla.Ottla;
import ottla.OttlaExtension;

@Execution(ExecutionMode.CONCURRENT)
@ExtendWith(OttlaExtension.class)
class ManyTest {
  @RepeatedTest(TESTS)
  void orders(Ottla ottla) throws Exception {
    var fault = ottla.fault(Fault.on("Produce").error("NOT_LEADER_OR_FOLLOWER"));
    Map<String, Object> settings = Map.of("bootstrap.servers", ottla.bootstrap(), "retry.backoff.ms", 10);
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.send(new ProducerRecord<>("orders", "one")).get();
    }
    assertEquals(1, fault.hits());
  }
}
"""
JUNIT = """junit.jupiter.execution.parallel.enabled=true
junit.jupiter.execution.parallel.config.strategy=fixed
junit.jupiter.execution.parallel.config.fixed.parallelism=AT_ONCE
junit.jupiter.execution.parallel.config.fixed.max-pool-size=AT_ONCE
"""
GO = """package orders

import (
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"ottla.test/ottla"
)

func TestMany(t *testing.T) {
	for number := range TESTS {
		t.Run(strconv.Itoa(number), func(t *testing.T) {
			t.Parallel()
			broker := ottla.Start(t)
			fault := broker.Fault(ottla.Fault{API: "Produce", Error: "NOT_LEADER_OR_FOLLOWER"})
			client, err := kgo.NewClient(kgo.SeedBrokers(broker.Brokers...), kgo.AllowAutoTopicCreation(),
				kgo.MetadataMinAge(10*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("one")}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			fault.WantHits(1)
		})
	}
}
"""
DOTNET = """static class Many
{
    public const int AtOnce = AT_ONCE;

    public static IEnumerable<Test> All => Enumerable.Range(0, TESTS).Select(number => new Test($"orders {number}", async () =>
    {
        await using var broker = await Broker.StartAsync();
        var fault = await broker.FaultAsync(new() { Api = "Produce", Error = "NOT_LEADER_OR_FOLLOWER" });
        await Kcat.Produce(broker, $"{number}");
        Equal(1, await fault.HitsAsync());
    }));
}
"""
FILES = {"python": {"test_many.py": PYTHON}, "node": {"many.test.js": NODE}, "go": {"many_test.go": GO}, "dotnet": {"Many.cs": DOTNET},
         "java": {"tests/ManyTest.java": JAVA, "resources/junit-platform.properties": JUNIT}}


class Crowd:
    """So many tests, so many of them at a time."""

    def __init__(self, tests: int, at_once: int) -> None:
        self.tests, self.at_once = tests, at_once
        # In seconds, for all tests of a project on a busy machine.
        self.patience = 300 + 2 * tests

    def write(self, language: str, folder: Path) -> None:
        """Puts the tests of a language into a project."""
        for name, text in FILES[language].items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text.replace("TESTS", str(self.tests)).replace("AT_ONCE", str(self.at_once)))


def processes(session: int) -> tuple[set[int], set[int]]:
    """The brokers of a session, and all of its other processes."""
    brokers, others = set(), set()
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if os.getsid(int(process.name)) == session:
                is_broker = b"--exit-with-parent" in (process / "cmdline").read_bytes().split(b"\0")
                (brokers if is_broker else others).add(int(process.name))
        except (FileNotFoundError, ProcessLookupError):
            continue
    return brokers, others


def wait_for_brokers(session: int) -> float:
    """Waits until a session has no broker; gives the seconds that it took."""
    began = time.monotonic()
    assert Waiter(20, pause=0.01).holds(lambda: not processes(session)[0]), f"{len(processes(session)[0])} brokers are left"
    return time.monotonic() - began


def killed(*command: object, **how: object) -> str:
    """Kills a runner, and whatever it started but brokers, in the midst of its tests."""
    silent = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    runner = subprocess.Popen([str(word) for word in command], start_new_session=True, **silent, **how)
    deadline = time.monotonic() + 60
    while len(processes(runner.pid)[0]) < 4:
        assert runner.poll() is None and time.monotonic() < deadline, "there are never four brokers"
        time.sleep(0.01)
    brokers, others = processes(runner.pid)
    for process in others:
        with suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
    runner.wait()
    return f"none of {len(brokers)} brokers is left {wait_for_brokers(runner.pid) * 1000:.0f} ms after their runner was killed"
