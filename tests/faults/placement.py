"""Judges where replicas and leaders are, from Kafka's metadata and not from the balancer's own report.

Owns: what repaired and even mean. Never: asks a broker.
"""
from collections import Counter
from collections.abc import Collection, Iterator

from metadata import Metadata


def unrepaired(view: Metadata, brokers: Collection[int]) -> Iterator[str]:
    """The partitions that lack a leader or three in-sync replicas on these brokers. A moving one has more replicas."""
    if not view.partitions:
        yield "there is no metadata"
    for (topic, index), p in view.partitions.items():
        if not (len(p.replicas) == 3 and p.leader in p.isr and set(p.isr) == set(p.replicas) <= set(brokers)):
            yield f"{topic}-{index} is {p}"


def uneven(view: Metadata, brokers: Collection[int], pinned: Collection[str]) -> Iterator[str]:
    """The topics whose replicas or leaders differ by more than one between brokers, or are not led by preferred leaders."""
    for topic in sorted({topic for topic, _ in view.partitions if topic not in pinned}):
        partitions = [p for (name, _), p in view.partitions.items() if name == topic]
        roles = {"replicas": Counter(n for p in partitions for n in p.replicas), "leaders": Counter(p.leader for p in partitions)}
        for role, counter in roles.items():
            counts = [counter[n] for n in brokers]
            if max(counts) - min(counts) > 1:
                yield f"the {role} of {topic} are spread {counts}"
        if any(p.leader != p.replicas[0] for p in partitions):
            yield f"a preferred leader of {topic} does not lead"


def sharing_racks(view: Metadata, racks: dict[int, str]) -> Iterator[str]:
    for (topic, index), p in view.partitions.items():
        if len({racks[n] for n in p.replicas}) < len(p.replicas):
            yield f"{topic}-{index} has two of {p.replicas} in one rack"
