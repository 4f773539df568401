"""A test that has not tested what it says fails."""
from typing import Any

import pytest
from confluent_kafka import Producer
from ottla import Broker, ControlError


def test_a_block_fails_whose_fault_was_never_hit(ottla: Broker) -> None:
    with pytest.raises(ControlError, match="never hit: Produce, topic tpyo"), ottla.fault("Produce", topic="tpyo", disconnect=True):
        pass


def test_a_block_may_assert_that_there_was_no_hit(ottla: Broker) -> None:
    with ottla.fault("Produce", disconnect=True) as fault:
        assert fault.hits == 0


def test_a_block_does_not_hide_its_exception(ottla: Broker) -> None:
    with pytest.raises(KeyError), ottla.fault("Produce", disconnect=True):
        raise KeyError
    with pytest.raises(ControlError, match="never hit"):
        ottla.end_test()


def test_stop_warns_of_a_fault_that_was_never_hit() -> None:
    broker = Broker()
    broker.fault("Produce", disconnect=True)
    with pytest.warns(UserWarning, match="never hit"):
        broker.stop()
    broker.stop()


def test_the_next_test_does_not_see_earlier_requests(ottla: Broker) -> None:
    producer = Producer({"bootstrap.servers": ottla.bootstrap})
    producer.produce(ottla.topic("orders"), "first")
    assert producer.flush(10) == 0
    assert len(ottla.seen("Produce")) == 1
    ottla.end_test()
    assert ottla.seen("Produce") == []


@pytest.mark.parametrize("number", [2, 0.5])
def test_a_time_needs_a_unit(ottla: Broker, number: Any) -> None:
    with pytest.raises(TypeError, match="delay"):
        ottla.fault("Produce", delay=number)
    with pytest.raises(TypeError, match="within"):
        ottla.seen("Produce", wait=1, within=number)
    with pytest.raises(TypeError, match="span"):
        ottla.later(number, topic="orders")


def test_zero_needs_no_unit(ottla: Broker) -> None:
    zero: Any = 0
    assert ottla.seen("Produce", within=zero) == []
