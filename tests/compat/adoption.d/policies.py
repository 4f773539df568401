"""Topic policies, as the admin clients of Java and librdkafka see them."""
import json
import signal
import warnings

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic
from fixture import TIMEOUT, case, command, java_client, until

POLICY_VIOLATION = 44
RULES = json.dumps([{"name": "names", "require": "prod-.+"},
                    {"name": "prod", "partitions": {"max": 4}, "replicas": {"min": 3}, "configs": {"retention.ms": {"max": 1000}}}])


def codes(futures):
    errors = (future.exception(TIMEOUT) for future in futures.values())
    return [error.args[0].code() if error else 0 for error in errors]


@case(quick=True)
def admin_clients(run):
    warnings.simplefilter("ignore", DeprecationWarning)
    cluster, valid = run.cluster({}), {"retention.ms": "1000"}
    run.cli("config", "set", "--broker", "default", f"ottla.topic.policy={RULES}")
    assert "unknown field" in run.cli("config", "set", "--broker", "default", 'ottla.topic.policy=[{"name": "a", "replica": 3}]', fails=True)
    admin = AdminClient({"bootstrap.servers": run.bootstrap, "log_level": 0})
    topics = [NewTopic("prod-a", 1, 3, config=valid), NewTopic("a", 1, 3, config=valid), NewTopic("prod-b", 1, 3), NewTopic("prod-c", 1, 1, config=valid)]
    for only in (True, False):
        assert codes(admin.create_topics(topics, validate_only=only)) == [0] + [POLICY_VIOLATION] * 3
    for only in (True, False):
        unset = ConfigResource("topic", "prod-a", incremental_configs=[ConfigEntry("retention.ms", None, incremental_operation=AlterConfigOpType.DELETE)])
        assert codes(admin.incremental_alter_configs([unset], validate_only=only)) == [POLICY_VIOLATION]
        assert codes(admin.alter_configs([ConfigResource("topic", "prod-a", {"segment.ms": "99999"})], validate_only=only)) == [POLICY_VIOLATION]
        assert codes(admin.create_partitions([NewPartitions("prod-a", 5)], validate_only=only)) == [POLICY_VIOLATION]
    command("kcat", "-b", run.bootstrap, "-L", "-t", "automatic", "-X", "allow.auto.create.topics=true")
    until("the refusal of an automatic creation", lambda: "'automatic' violates" in run.logs())
    controller = admin.describe_cluster().result(TIMEOUT).controller.id
    cluster.stop(controller, how=signal.SIGKILL)
    cluster.start(controller)
    command(*java_client(), "violate", run.bootstrap, "prod-a")


@case(quick=False)
def mirrors_and_restores_are_exempt(run):
    source = run.single({}, "source")
    run.cli("topic", "create", "orders")
    (run.folder / "old.properties").write_text(f"bootstrap.servers={source.bootstrap}\n")
    (run.folder / "store").mkdir()
    settings = {"ottla.mirror.config.dir": run.folder, "remote.log.storage.system.enable": "true", "ottla.remote.store": f"file://{run.folder}/store"}
    lost = run.single(settings, "lost")
    run.cli("topic", "create", "older", "--config", "remote.storage.enable=true")
    run.cli("config", "set", "--broker", "default", f"ottla.topic.policy={RULES}")
    assert "'orders' violates the policy rule 'names'" in run.cli("mirror", "check", "old", fails=None)
    run.cli("mirror", "create", "old")
    run.cli("topic", "describe", "orders")
    run.cli("cluster", "backup")
    lost.stop()
    run.single(settings, "restored")
    run.cli("cluster", "restore", "--yes")
    run.cli("topic", "describe", "older")
    assert "POLICY_VIOLATION" in run.cli("topic", "create", "other", fails=True)
