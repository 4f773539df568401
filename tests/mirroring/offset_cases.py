"""Cases in which a cutover could lose or rewind a group's offsets."""

from checks import becomes, contains, same, until
from cluster_client import numbered, result
from destination import CONDITION_NOT_MET
from fixture import Run
from source import Kafka, acl


def local_commit(run: Run, kafka: Kafka) -> None:
    """A commit on the copy is never moved back, although it repeats the copied leader epoch as Sarama's does."""
    topic, group = kafka.create(run.name("orders")), run.name("app")
    kafka.send(topic, numbered("order", 100))
    kafka.commit(group, topic, 10)
    ottla = run.mirror(kafka)
    becomes(lambda: ottla.committed(group, topic), 10, "the copied offset")
    ottla.commit(group, topic, 100, leader_epoch=0)
    notes = ottla.notes("promote")
    same(ottla.committed(group, topic), 100, "the offset after the promotion")
    contains(notes, "further ahead on this cluster")


def busy_group(run: Run, kafka: Kafka) -> None:
    """A group gets its offsets although a member reads another topic. One that commits too late is reported."""
    stale, missing, other = (kafka.create(run.name(name)) for name in ("stale", "missing", "other"))
    group, late = run.name("app"), run.name("late")
    for topic in (stale, missing):
        kafka.send(topic, numbered("order", 100))
    kafka.commit(group, stale, 10)
    ottla = run.mirror(kafka)
    becomes(lambda: ottla.committed(group, stale), 10, "the copied offset")
    ottla.join(run.stack, group, other)
    for topic in (stale, missing):
        kafka.commit(group, topic, 90)
    notes = ottla.notes("promote")
    same([ottla.committed(group, topic) for topic in (stale, missing)], [90, 90], "the offsets after the promotion")
    contains(notes, "the offsets of 1 group")
    kafka.commit(late, stale, 5)
    until("the report", lambda: contains(ottla.notes("status", codes=(CONDITION_NOT_MET,)), f"only on the source: {late} in {stale}"))
    ottla.commit(late, stale, 5)
    until("the problem to end", lambda: ottla.mirror("status"))


def busy_source_group(run: Run, kafka: Kafka) -> None:
    """A failback waits while a member on Kafka keeps its group from getting the new offsets."""
    topic, other, group = kafka.create(run.name("orders")), kafka.create(run.name("other")), run.name("app")
    ottla = run.mirror(kafka)
    ottla.mirror("promote", topic)
    ottla.send(topic, numbered("order", 10))
    ottla.commit(group, topic, 7)
    member = kafka.join(run.stack, group, other)
    ottla.mirror("reverse", topic)
    contains(ottla.notes("reverse", topic, "--finish", "--dry-run", codes=(CONDITION_NOT_MET,)), f"receiving cluster: {group}")
    ottla.mirror("reverse", topic, "--finish", "--no-wait")
    until("the last step", lambda: "last copy" in (ottla.status()[topic, 0]["waiting_for"] or ""))
    member.unsubscribe()
    ottla.mirror("reverse", topic, "--finish")
    same(kafka.committed(group, topic), 7, "the offset on Kafka")


def hidden_groups(run: Run, kafka: Kafka) -> None:
    """An account that may not describe groups fails the check, and the promotion waits for the permission."""
    topic, group, user, ottla = kafka.create(run.name("orders")), run.name("app"), run.name("mirror"), run.ottla()
    kafka.send(topic, numbered("order", 10))
    kafka.commit(group, topic, 7)
    ottla.connect(kafka.add_user(user, acl(user, "READ", "TOPIC", topic), acl(user, "DESCRIBE_CONFIGS", "TOPIC", topic)))
    options = ("--no-acls", "--no-quotas")
    contains(ottla.notes("check", *options, codes=(CONDITION_NOT_MET,)), "hides the groups")
    notes = ottla.notes("check", *options, "--exclude-groups", ".*")
    contains(notes, "not checked: the source's SCRAM users")
    assert "no problems" not in notes and "no result within" not in notes, notes
    ottla.mirror("create", *options, codes=(CONDITION_NOT_MET,))
    contains(ottla.notes("status", "--wait", "--timeout", "3s", codes=(CONDITION_NOT_MET,)), "hides the groups")
    until("the dry run to fail", lambda: contains(ottla.notes("promote", "--dry-run", codes=(CONDITION_NOT_MET,)), "hides the groups"))
    ottla.mirror("promote", "--no-wait")
    until("the last step", lambda: "last copy" in (ottla.status()[topic, 0]["waiting_for"] or ""))
    result(kafka.admin.create_acls([acl(user, "DESCRIBE", "GROUP", "*")]))
    ottla.mirror("promote")
    same(ottla.committed(group, topic), 7, "the offset after the promotion")
