"""Cases in which share groups move to the copy, and back."""

from checks import TIMEOUT, becomes, contains, same, until
from cluster_client import Client, numbered
from confluent_kafka import AcknowledgeType, ShareConsumer
from fixture import Run
from source import Kafka


def share_group(run: Run, kafka: Kafka) -> None:
    """A share group moves to Ottla and back, with its config. No record is lost or delivered again."""
    topic, group = kafka.create(run.name("jobs")), run.name("workers")
    kafka.configure(group, {"share.auto.offset.reset": "earliest"}, "group")
    ottla, jobs = run.mirror(kafka), numbered("job", 80)

    def work(cluster: Client, first: int) -> None:
        """Ten jobs are waiting, and ten arrive one by one."""
        got: list[bytes] = []
        with ShareConsumer({**cluster.settings, "group.id": group}) as member:
            member.subscribe([topic])
            for job in jobs[first + 10:first + 20]:
                cluster.send(topic, [job])
                until("the job", lambda job=job: got.extend(record.value() for record in member.poll(0.5)) or job in got)
                same([error for error in member.commit_sync(TIMEOUT).values() if error], [], "the errors of the acknowledgements")
        same(got, jobs[first:first + 20], f"the jobs from {first} on")

    def cut_over(*command: str) -> None:
        same([note for note in ottla.notes(*command).splitlines() if group in note], [], "the notes about the group")

    kafka.send(topic, jobs[:10])
    work(kafka, 0)
    cut_over("promote")
    same(ottla.config(group, "share.auto.offset.reset", "group"), "earliest", "the group's config")
    ottla.mirror("reverse")
    ottla.send(topic, jobs[20:30])
    work(ottla, 20)
    ottla.send(topic, jobs[40:50])
    cut_over("reverse", "--finish")
    work(kafka, 40)
    # Jobs may wait on Kafka too, once the mirror has seen the group without lag.
    becomes(lambda: ottla.cli("group", "describe", group)["items"][0]["partitions"][0]["committed"], 60, "the copied start offset")
    kafka.send(topic, jobs[60:70])
    cut_over("promote")
    work(ottla, 60)


def share_backlog(run: Run, kafka: Kafka) -> None:
    """A job that is released among accepted ones is never skipped. Both cutovers count the jobs that are delivered again."""
    topic, group, jobs = kafka.create(run.name("jobs")), run.name("workers"), numbered("job", 5)
    kafka.configure(group, {"share.auto.offset.reset": "earliest"}, "group")
    kafka.producer({"linger.ms": 1000}).send(topic, jobs)

    def work(cluster: Client) -> list[bytes]:
        with ShareConsumer({**cluster.settings, "group.id": group, "share.acknowledgement.mode": "explicit"}) as member:
            member.subscribe([topic])
            records = until("the jobs", lambda: member.poll(0.5))
            for record in records:
                member.acknowledge(record, AcknowledgeType.RELEASE if record.value() == jobs[1] else AcknowledgeType.ACCEPT)
            same([error for error in member.commit_sync(TIMEOUT).values() if error], [], "the errors of the acknowledgements")
            return [record.value() for record in records]

    same(work(kafka), jobs, "the jobs")
    ottla = run.mirror(kafka)
    for verb in ("promote", "status"):
        contains(ottla.notes(verb), f"again on this cluster: {group} (4)")
    same(work(ottla), jobs, "the jobs after the promotion")
    contains(ottla.notes("reverse", "--finish"), f"again on the source: {group} (3)")
    same(work(kafka), jobs[1:], "the jobs after the failback")
