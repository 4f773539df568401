"""The broker as the checks see it: through librdkafka, which none of the engines has inside, so that a mistake of theirs is not repeated."""

import functools
import uuid

from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient, ConfigResource, NewTopic, ResourcePatternType, ResourceType

# What the user of the engines may do, by what a name begins with (the cluster has one name).
RIGHTS = {
    ResourceType.TOPIC: (
        ["orders-", "texts-", "counts-", "turnover-", "shop-", "connect-", "west.", "mm2-"],
        ["READ", "WRITE", "CREATE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"],
    ),
    ResourceType.GROUP: (["connect-", "readers-", "flink-", "judge"], ["READ", "DELETE"]),
    ResourceType.TRANSACTIONAL_ID: (["connect-", "flink-", "judge-"], ["WRITE"]),
    ResourceType.BROKER: (["kafka-cluster"], ["DESCRIBE"]),
}


def clients(bootstrap, ca=None, sasl=None):
    """How to reach the broker: properties for Java's clients, and the same for librdkafka."""
    java = {"bootstrap.servers": bootstrap, "security.protocol": ("SASL_" if sasl else "") + ("SSL" if ca else "PLAINTEXT")}
    c = dict(java)
    if ca:
        java |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": ca}
        c["ssl.ca.location"] = ca
    if sasl:
        mechanism, user, password = sasl.split(":")
        module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
        java |= {
            "sasl.mechanism": mechanism,
            "sasl.jaas.config": f'org.apache.kafka.common.security.{module} required username="{user}" password="{password}";',
        }
        c |= {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}
    return java, c


def grant(bootstrap, user):
    """Gives the user these rights, over a listener whose clients may do so."""
    acls = [
        AclBinding(
            kind,
            name,
            ResourcePatternType.LITERAL if kind == ResourceType.BROKER else ResourcePatternType.PREFIXED,
            f"User:{user}",
            "*",
            AclOperation[operation],
            AclPermissionType.ALLOW,
        )
        for kind, (names, operations) in RIGHTS.items()
        for name in names
        for operation in operations
    ]
    admin = AdminClient({"bootstrap.servers": bootstrap})
    for f in admin.create_acls(acls).values():
        f.result(30)


class Broker:
    def __init__(self, java, client):
        self.java, self.client = java, client

    def name(self, kind):
        return f"{kind}-{uuid.uuid4().hex[:8]}"

    @functools.cached_property
    def admin(self):
        return AdminClient(self.client)

    def topic(self, kind, partitions, **settings):
        t = self.name(kind)
        config = {k.replace("_", "."): str(v) for k, v in settings.items()}
        self.admin.create_topics([NewTopic(t, partitions, 1, config=config)])[t].result(30)
        return t

    def settings(self, topic):
        asked = ConfigResource(ConfigResource.Type.TOPIC, topic)
        return {k: v.value for k, v in self.admin.describe_configs([asked])[asked].result(30).items()}

    def committed(self, group, topic):
        """The sum of the group's offsets in the topic."""
        got = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(30)
        return sum(p.offset for p in got.topic_partitions if p.topic == topic)

    def commit(self, group, topic, offset):
        """Sets the group to this offset in every partition."""
        partitions = self.admin.list_topics(topic, 10).topics[topic].partitions
        at = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, p, offset) for p in partitions])
        self.admin.alter_consumer_group_offsets([at])[group].result(30)

    def group_type(self, group):
        return self.admin.describe_consumer_groups([group])[group].result(30).type.name

    def write(self, topic, records, partition=-1):
        """(key, value) pairs, in order per key."""
        p = Producer({**self.client, "enable.idempotence": True, "linger.ms": 5})
        failed = []
        for key, value in records:
            p.produce(topic, value, key, partition, on_delivery=lambda e, m: e and failed.append(e))
            p.poll(0)
        assert p.flush(30) == 0 and not failed, f"not written: {failed[:1]}"

    def transaction(self, topic, records):
        """Writes them in a transaction that is left open; returns its producer, to commit or to abort."""
        p = Producer({**self.client, "transactional.id": self.name("judge")})
        p.init_transactions(30)
        p.begin_transaction()
        for key, value in records:
            p.produce(topic, value, key)
            p.poll(0)
        assert p.flush(30) == 0, "not written"
        return p

    def read(self, topic, committed=False):
        """Every record that the topic has now, in order per partition."""
        c = Consumer(
            {
                **self.client,
                "group.id": "judge",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "isolation.level": "read_committed" if committed else "read_uncommitted",
            }
        )
        try:
            waiting = set(c.list_topics(topic, 10).topics[topic].partitions)
            assert waiting, f"no topic {topic}"
            c.assign([TopicPartition(topic, p, OFFSET_BEGINNING) for p in waiting])
            records = []
            while waiting:
                m = c.poll(10)
                assert m is not None, f"{topic}: no record and no end within 10 s in partitions {waiting}"
                if not m.error():
                    records.append(m)
                elif m.error().code() == KafkaError._PARTITION_EOF:
                    waiting.discard(m.partition())
                else:
                    raise AssertionError(f"{topic}: {m.error()}")
            return records
        finally:
            c.close()
