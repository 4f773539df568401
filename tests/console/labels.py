"""Payloads that name their own topic, partition and sequence number, and the check of rows against them."""
from __future__ import annotations

import json
import re
from collections import Counter
from typing import Any

from confluent_kafka import Producer

LABEL = re.compile(r"@([\w.-]+)/(\d{3})/(\d{6})@")


def label(topic: str, partition: int, sequence: int) -> str:
    """Labels of one topic, and of topics with names of one length, have the same size."""
    return f"@{topic}/{partition:03}/{sequence:06}@"


def mislabelled(topic: str, rows: list[dict[str, Any]], copies: bool = False) -> list[str]:
    """Rows of the console that are shown at another place than their label says. A copy keeps its sequence number at a later offset."""
    wrong = []
    for row in rows:
        found = LABEL.search((row["value"] or {}).get("text", ""))
        sequence = min(int(found[3]), int(row["offset"])) if found and copies else int(row["offset"])
        if found and found[0] != label(topic, row["partition"], sequence):
            wrong.append(f"{found[0]} is shown in {topic}, partition {row['partition']}, at offset {row['offset']}")
    return wrong


class LabelledProducer:
    """The only writer of its partitions, so a record's sequence number is its offset."""

    def __init__(self, bootstrap: str, **settings: Any) -> None:
        dotted = {key.replace("_", "."): value for key, value in settings.items()}
        self.client = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, **dotted})
        self.sent: Counter[tuple[str, int]] = Counter()

    def send(self, topic: str, partition: int = 0, fields: dict[str, Any] | None = None, **record: Any) -> str:
        """Sends a JSON value with the fields and a label; returns the label."""
        origin = label(topic, partition, self.sent[topic, partition])
        self.sent[topic, partition] += 1
        self.client.produce(topic, json.dumps({**(fields or {}), "origin": origin}, ensure_ascii=False), partition=partition, **record)
        return origin

    def flush(self) -> None:
        assert self.client.flush(60) == 0, "records were not delivered"
