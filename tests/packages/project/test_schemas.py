"""The schema registry of a test's broker, and its isolation from other tests and from the controls."""
import json
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
from confluent_kafka.admin import AdminClient
from ottla import Broker


def get(registry: str, path: str) -> Any:
    with urlopen(registry + path, timeout=60) as response:
        return json.load(response)


def register(registry: str, subject: str, schema: str) -> int:
    request = Request(f"{registry}/subjects/{subject}/versions", json.dumps({"schema": schema}).encode(), {"Content-Type": "application/json"})
    with urlopen(request, timeout=60) as response:
        return json.load(response)["id"]


@pytest.mark.parametrize("schema", ['"string"', '"long"'])
def test_each_test_starts_without_schemas(ottla: Broker, schema: str) -> None:
    assert get(ottla.schema_registry, "/subjects") == []
    assert "_schemas" not in AdminClient({"bootstrap.servers": ottla.bootstrap}).list_topics(timeout=60).topics
    assert register(ottla.schema_registry, "orders-value", schema) == 1
    assert get(ottla.schema_registry, "/schemas/ids/1")["schema"] == schema


@pytest.mark.parametrize("brokers", [1, 3])
def test_load_restores_the_schemas(brokers: int) -> None:
    with Broker(brokers=brokers) as ottla:
        ottla.save("empty")
        register(ottla.schema_registry, "orders-value", '"string"')
        ottla.save("orders")
        register(ottla.schema_registry, "refunds-value", '"long"')
        for name, subjects in [("orders", ["orders-value"]), ("empty", [])]:
            ottla.load(name)
            assert [get(url, "/subjects") for url in ottla.schema_registries] == [subjects] * brokers
        assert register(ottla.schema_registry, "orders-value", '"int"') == 1
        assert get(ottla.schema_registries[-1], "/schemas/ids/1")["schema"] == '"int"'


@pytest.mark.ottla(brokers=3)
def test_the_registry_is_hidden_from_fault_and_seen(ottla: Broker) -> None:
    fault = ottla.fault(disconnect=True, times="any")
    for number, url in enumerate(ottla.schema_registries):
        register(url, f"orders-{number}-value", '"string"')
    assert ottla.seen() == []
    assert fault.hits == 0
    fault.remove()


@pytest.mark.ottla(brokers=3)
def test_other_brokers_answer_when_the_first_has_stopped(ottla: Broker) -> None:
    register(ottla.schema_registry, "orders-value", '"string"')
    ottla.broker(1).stop()
    assert register(ottla.schema_registries[1], "refunds-value", '"long"') == 2
    ottla.broker(1).start()
    assert get(ottla.schema_registry, "/subjects") == ["orders-value", "refunds-value"]


@pytest.mark.ottla(settings={"ottla.schema.registry.listener": ""})
def test_the_registry_can_be_off(ottla: Broker) -> None:
    assert (ottla.schema_registry, ottla.schema_registries) == ("", [])


def test_a_file_is_applied(tmp_path: Path) -> None:
    (tmp_path / "a b.yaml").write_text("schemas: [{subject: declared, type: json, schema: '{}'}]")
    with Broker(apply=tmp_path / "a b.yaml") as ottla:
        assert get(ottla.schema_registry, "/subjects") == ["declared"]


class TestDeclared:
    @pytest.fixture
    def ottla_apply(self, tmp_path: Path) -> list[Path]:
        (tmp_path / "a.yaml").write_text("schemas: [{subject: declared, type: json, schema: '{}'}]")
        return [tmp_path]

    def test_the_fixture_names_files(self, ottla: Broker) -> None:
        assert get(ottla.schema_registry, "/subjects") == ["declared"]

    @pytest.mark.ottla(apply=[])
    def test_the_marker_replaces_them(self, ottla: Broker) -> None:
        assert get(ottla.schema_registry, "/subjects") == []
