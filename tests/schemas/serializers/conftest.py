"""The brokers and drivers that all tests share. `run` sets the environment."""
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from driver import Driver
from ottla import Broker

HERE = Path(__file__).resolve().parent


@pytest.fixture(scope="session")
def drivers() -> Iterator[dict[str, Driver]]:
    commands = {
        "confluent-python": [sys.executable, str(HERE / "confluent.py")],
        "confluent-node": ["node", str(HERE / "node.js"), "confluent"],
        "kafkajs": ["node", str(HERE / "node.js"), "kafkajs"],
        "franz-go": [os.environ["FRANZ_DRIVER"]],
    }
    started = {name: Driver(name, command) for name, command in commands.items()}
    yield started
    for driver in started.values():
        driver.close()


@pytest.fixture(scope="session")
def cluster() -> Iterator[Broker]:
    with Broker(brokers=3) as started:
        yield started


@pytest.fixture(scope="session")
def secured() -> Iterator[Broker]:
    """A broker where `admin` may do everything and `guest` nothing."""
    broker = Broker({
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "security.inter.broker.protocol": "SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": 'x.PlainLoginModule required user_admin="secret" user_guest="welcome";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    })
    yield broker
    broker.stop()
