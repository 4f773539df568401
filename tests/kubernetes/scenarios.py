"""What an operator does with the chart, as docs/kubernetes.md describes it."""
import base64
import json
import ssl
import urllib.request

import payload
from confluent_kafka import KafkaError, Producer
from control_plane import HOST, Json, run, wait_for
from network import EXTERNAL_DNS
from release import Release
from support.certificates import make_authority, make_certificate
from workload import PARTITIONS, TOPIC, Workload

#: Has a meaning in YAML, Helm, Kubernetes, the shell, JAAS and properties files.
SPECIAL_TEXT = """a"b'c\\d $(CHART_POD) $$ `id` {{ .Release.Name }} #&;=: e"""


def start_workload(release: Release, options: str = "") -> Workload:
    release.ottla(f"topic create {TOPIC}:{PARTITIONS} {options}")
    return Workload(release.client)


def wait_for_placement(workload: Workload, brokers: int) -> None:
    def is_placed() -> bool:
        replicas = workload.replicas()
        return {len(one) for one in replicas} == {3} and {broker for one in replicas for broker in one} == set(range(brokers))

    wait_for(f"three replicas of each partition, spread over {brokers} brokers", is_placed)


def scale(release: Release, workload: Workload, brokers: int) -> None:
    before = release.pod_ids()
    with workload.step(f"scale from {len(before)} to {brokers}"):
        release.upgrade(replicas=brokers)
        assert len(before & release.pod_ids()) == min(len(before), brokers), "scaling restarted a broker"
        wait_for_placement(workload, brokers)


def login(release: Release, user: str, password: str, ca: str) -> Json:
    return release.client | {
        "security.protocol": "SASL_SSL", "ssl.ca.pem": ca, "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password,
    }


def lifecycle(release: Release) -> None:
    release.upgrade(antiAffinity="required")
    workload = start_workload(release, "--replicas 3")
    scale(release, workload, 5)
    assert len({release.pod(broker).spec["nodeName"] for broker in range(5)}) == 5
    scale(release, workload, 3)
    with workload.step("refused changes"):
        release.refuses(TOPIC, replicas=1)
        release.refuses("storage.size cannot change", storage={"size": "20Gi"})
    with workload.step("rolling upgrade"):
        pods, secrets = release.pod_ids(), release.secrets()
        release.upgrade(image={"tag": "next"})
        assert not pods & release.pod_ids() and release.secrets() == secrets
    with workload.step("eviction"):
        evicted = release.pod(1)
        release.kubelet.held.add(evicted.name)
        wait_for("the first eviction", lambda: release.evict(1))
        wait_for("the pod's replacement", lambda: release.pod(1) is not evicted)
        assert not release.evict(2), "the budget allowed a second eviction"
        workload.catch_up()
        needed = release.pod(2)
        pre_stop = needed.container["lifecycle"]["preStop"]["exec"]["command"]
        wait_for("preStop to wait for a needed broker", lambda: "still need this broker" in needed.execute(pre_stop).stderr)
        release.kubelet.held.clear()
        release.wait_for_rollout()
        wait_for("preStop to let the broker stop", lambda: needed.execute(pre_stop).returncode == 0)
    workload.finish()


def growth(release: Release) -> None:
    release.upgrade(replicas=1)
    workload = start_workload(release)
    for brokers in (3, 4):
        scale(release, workload, brokers)
    with workload.step("cancel an interrupted scale-down"):
        release.ottla("broker remove 3 --yes --wait")
        wait_for_placement(workload, 3)
        release.helm("rollback", "ottla", "3")
        wait_for_placement(workload, 4)
    with workload.step("roll back to 3"):
        release.helm("rollback", "ottla", "2")
        release.wait_for_rollout()
        wait_for_placement(workload, 3)
    with workload.step("add a pod that never starts, undo"):
        # The new pod's claim cannot be bound, so it is never scheduled.
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Pi"}}}
        release.api.call("POST", f"{release.path}/persistentvolumeclaims", {"metadata": {"name": "data-ottla-4"}, "spec": claim})
        assert release.try_upgrade({"replicas": 5}).returncode == 0
        wait_for_placement(workload, 4)
        release.upgrade(replicas=3)
    with workload.step("kubectl scale to 4, upgrade to 3"):
        wait_for("the old registration to end", lambda: "leaving" not in release.ottla("broker list"))
        run("kubectl", "--namespace", release.namespace, "scale", "statefulset", "ottla", "--replicas=4")
        wait_for_placement(workload, 4)
        assert release.try_upgrade({"replicas": 3}, "--force-conflicts").returncode == 0
        release.wait_for_rollout()
        wait_for_placement(workload, 3)
    with workload.step("change the volume template"):
        pods = release.pod_ids()
        run("kubectl", "--namespace", release.namespace, "delete", "statefulset", "ottla", "--cascade=orphan")
        release.upgrade(storage={"size": "20Gi"})
        assert release.pod_ids() == pods
    with workload.step("uninstall and install (an outage)"):
        release.uninstall()
        release.upgrade()
    workload.finish()


def secured(release: Release) -> None:
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    release.api.call("POST", f"{release.path}/persistentvolumeclaims", {"metadata": {"name": "store"}, "spec": claim})
    release.create_secret("store", {"AWS_ACCESS_KEY_ID": "test"})
    host = "kafka-{id}.ottla.test"
    release.upgrade(
        tls={"enabled": True}, auth={"enabled": True, "users": ["ann", "bob"]}, zones={"enabled": True},
        external={"enabled": True, "host": host, "annotations": {EXTERNAL_DNS: host}},
        tieredStorage={"store": "file:///mnt/store", "existingSecret": "store"}, config={"remote.log.manager.task.interval.ms": 500},
        extraVolumes=[{"name": "store", "persistentVolumeClaim": {"claimName": "store"}}], extraVolumeMounts=[{"name": "store", "mountPath": "/mnt/store"}],
    )
    assert release.pod(0).environment["AWS_ACCESS_KEY_ID"] == "test"
    wait_for("a rack for each zone", lambda: all(f"zone-{zone}" in release.ottla("cluster info") for zone in "abc"))
    secrets = release.secrets()
    release.client = {"bootstrap.servers": "kafka-bootstrap.ottla.test:9094"}
    release.client, bob = (login(release, user, secrets["ottla-users"][user], secrets["ottla-tls"]["ca.crt"]) for user in ("ann", "bob"))
    release.ottla(f"acl grant ann --produce {TOPIC} --consume {TOPIC} --group app-*")
    workload = start_workload(release, "--replicas 3 -c remote.storage.enable=true -c ottla.remote.copy.max.lag.ms=5000")
    metadata = Producer(bob).list_topics(TOPIC, 120)
    assert metadata.topics[TOPIC].error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert {broker.host for broker in metadata.brokers.values()} == {host.format(id=broker) for broker in range(3)}
    store = release.pod(0).sync_volumes()["store"]
    wait_for("an uploaded segment", lambda: list(store.glob(f"{TOPIC}-*/0/*")))
    scale(release, workload, 4)
    scale(release, workload, 3)
    assert release.secrets() == secrets
    with workload.step("remove a user (a rolling upgrade)"):
        release.upgrade(auth={"users": ["ann"]})
        errors: list[KafkaError] = []
        removed = Producer(bob | {"error_cb": errors.append, "log_level": 0})
        wait_for("a refused login", lambda: removed.poll(0.1) and any(error.code() == KafkaError._AUTHENTICATION for error in errors))
    workload.finish()


def declared(release: Release) -> None:
    def files(retention: str) -> Json:
        topic = f"{{name: orders, replicas: 3, config: {{retention.ms: {retention}}}}}"
        return {"shop.yaml": f"topics: [{topic}]\nusers: [{{name: ann, password: {{env: ANN}}}}]"}

    release.create_secret("ann", {"password": SPECIAL_TEXT})
    release.upgrade(auth={"enabled": True}, apply={"files": files("2d"), "passwords": {"ANN": {"name": "ann", "key": "password"}}})
    export = release.ottla("export")
    assert all(part in export for part in ("replicas: 3", "retention.ms: 172800000", "name: ann")), export
    pods = release.pod_ids()
    release.upgrade(apply={"files": files("1d"), "allowDataLoss": True})
    wait_for("the shorter retention", lambda: "retention.ms: 86400000" in release.ottla("export"))
    assert release.pod_ids() == pods, "another file restarted a broker"


def existing_secrets(release: Release) -> None:
    folder, domain = release.api.folder, f"ottla-brokers.{release.namespace}.svc.cluster.local"
    authority = make_authority(folder)

    def issue() -> dict[str, str]:
        own = make_certificate(folder, "ottla", [domain, f"*.{domain}", HOST], authority, rsa=True)
        return {"tls.key": own.key.read_text(), "tls.crt": own.certificate.read_text(), "ca.crt": authority.certificate.read_text()}

    password = SPECIAL_TEXT + "${env:PATH}"
    release.create_secret("certificate", issue())
    release.create_secret("passwords", {"admin": password + "\n"})
    release.create_secret("cluster", {"cluster.secret": "test:" + "x" * 32})
    # TLS and authentication are added to a cluster that has data.
    release.upgrade(clusterSecret={"existingSecret": "cluster"})
    release.ottla(f"topic create {TOPIC}:{PARTITIONS} --replicas 3")
    release.uninstall()
    release.upgrade(
        tls={"enabled": True, "existingSecret": "certificate"}, auth={"enabled": True, "existingSecret": "passwords"},
        external={"enabled": True, "type": "NodePort", "host": HOST},
    )
    assert release.secrets().keys() == {"certificate", "passwords", "cluster"} and TOPIC in release.ottla("topic list")
    release.client = {"bootstrap.servers": f"{HOST}:30090"}
    workload = Workload(login(release, "admin", password, authority.certificate.read_text()))
    release.refuses("its key ann is missing", auth={"users": ["ann"]})
    with workload.step("renew the certificate"):
        renewed = issue()
        release.api.call("PATCH", f"{release.path}/secrets/certificate", {"stringData": renewed})
        release.pod(0).sync_volumes()
        wait_for("the new certificate", lambda: ssl.get_server_certificate((HOST, 30091)) == renewed["tls.crt"])
    workload.finish()


def values(release: Release) -> None:
    release.helm("lint", "--strict", str(release.chart), "--set=image.repository=ottla")
    text = SPECIAL_TEXT + " é\nnum.partitions=9"
    release.upgrade(replicas=1, podAnnotations={"note": text}, config={"sasl.oauthbearer.expected.issuer": text, "log.retention.ms": 31536000000})
    assert release.pod(0).metadata["annotations"]["note"] == text
    settings = json.dumps(json.loads(release.ottla("config list --broker 0 --format json")))
    assert json.dumps(text) in settings and "31536000000" in settings, settings
    release.refuses("replica", replica=3)
    release.refuses("/replicas", replicas=0)
    release.refuses("no majority", replicas=2)
    release.refuses("image.repository is empty", image={"repository": ""})
    release.refuses("storage.className cannot change", storage={"className": "fast"})
    release.refuses("cannot change in a rolling upgrade", tls={"enabled": True})
    release.refuses("set auth.enabled=true", auth={"users": ["ann"]})
    release.refuses("/auth/users", auth={"users": ["ann;User:bob"]})
    release.refuses("unprotected cluster", external={"enabled": True, "host": "kafka-{id}.ottla.test"})
    release.refuses("has no {id}", external={"enabled": True, "host": "kafka.ottla.test"})
    release.refuses("which the chart derives", config={"listeners": "PLAINTEXT://:1"})
    release.refuses("lower the setting", config={"default.replication.factor": 3})
    release.refuses("num.partitions", config={"num.partitions": "many"})
    release.refuses("the Secret absent is missing", clusterSecret={"existingSecret": "absent"})
    release.refuses("lacks the label", zones={"enabled": True, "podLabel": "absent"})
    monitoring = {"podMonitor": True, "alerts": True, "dashboards": True, "labels": {"release": "prometheus"}}
    release.refuses("Prometheus Operator", monitoring=monitoring)
    for kind in ("PodMonitor", "PrometheusRule"):
        plural, schema = f"{kind.lower()}s", {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        release.api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": {
            "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }})
        wait_for(f"the API for {kind}", lambda kind=kind: kind in run("kubectl", "api-resources"))
    release.upgrade(monitoring=monitoring)
    (rules,) = release.api.items("/apis/monitoring.coreos.com/v1/prometheusrules?labelSelector=release=prometheus")
    assert rules["spec"]["groups"][0]["rules"]
    assert json.loads(release.api.call("GET", f"{release.path}/configmaps/ottla-dashboards")["data"]["ottla-cluster.json"])["panels"]


def http_services(release: Release) -> None:
    release.upgrade(schemaRegistry={"enabled": True}, restApi={"enabled": True}, tls={"enabled": True}, auth={"enabled": True})
    secrets, url = release.secrets(), f"https://ottla.{release.namespace}.svc.cluster.local"
    tls = ssl.create_default_context(cadata=secrets["ottla-tls"]["ca.crt"])
    account = base64.b64encode(f"admin:{secrets['ottla-users']['admin']}".encode()).decode()

    def call(port: int, path: str, body: bytes | None = None) -> Json:
        headers = {"Authorization": f"Basic {account}", "Content-Type": "application/json"}
        with urllib.request.urlopen(urllib.request.Request(f"{url}:{port}{path}", body, headers), context=tls, timeout=120) as response:
            return dict(json.load(response))

    # The Service gets its endpoints a moment after the rollout, and closes connections until then.
    network, address = release.kubelet.network, release.api.call("GET", f"{release.path}/services/ottla")["spec"]["clusterIP"]
    wait_for("the Service's endpoints", lambda: len(network.backends.get((address, 8082), [])) == 3)
    schema = call(8081, "/subjects/orders-value/versions", json.dumps({"schema": '"string"'}).encode())["id"]
    # The Service sends each connection to the next broker.
    for _ in range(3):
        assert call(8081, f"/schemas/ids/{schema}")["schema"] == '"string"'
    for _ in range(3):
        produced = call(8082, "/v3/clusters/any/topics/orders/records", b'{"value": {"data": "tea"}}')
        assert (produced["error_code"], produced["value"]["schema_id"]) == (200, schema), produced


def mirror(release: Release) -> None:
    source = Release(release.kubelet, release.chart, "mirror-source")
    source.upgrade(replicas=1, tls={"enabled": True})
    value = payload.value(TOPIC, 0, 0).decode()
    source.ottla(f"topic create {TOPIC}:1")
    assert source.pod(0).execute(["sh", "-c", f'echo "$0" | ottla produce {TOPIC}', value]).returncode == 0
    release.upgrade(replicas=1)
    release.refuses("mirroring.existingSecret is missing", mirroring={"existingSecret": "sources"})
    client = source.client | {"security.protocol": "SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": "/etc/ottla/secrets/mirrors/old-ca.pem"}
    release.create_secret("sources", {"old.properties": "\n".join(map("=".join, client.items())), "old-ca.pem": source.secrets()["ottla-tls"]["ca.crt"]})
    release.upgrade(mirroring={"existingSecret": "sources"})
    release.ottla("mirror create old")
    release.ottla("mirror status old --wait")
    assert value in release.ottla(f"consume {TOPIC} -o start -n 1")
    source.uninstall()


def zones(release: Release) -> None:
    label = "topology.kubernetes.io/zone"
    # If this node counted, its empty zone would allow only one broker in each of the others.
    tainted = {"metadata": {"name": "tainted", "labels": {label: "zone-d"}}, "spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}
    release.api.call("POST", "/api/v1/nodes", tainted)
    for broker, zone in enumerate("aaabcbc"):
        term = {"matchExpressions": [{"key": label, "operator": "In", "values": [f"zone-{zone}"]}]}
        release.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"zonal-{broker}"}, "spec": {
            "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": f"{release.api.folder}/volumes/zonal-{broker}"},
            "claimRef": {"namespace": release.namespace, "name": f"data-ottla-{broker}"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }})
    release.upgrade(replicas=7, zones={"enabled": True})
    workload = start_workload(release, "--replicas 3")
    release.refuses("3 in zone-a and 1 in zone-", replicas=5)
    with workload.step("scale down unevenly, and restart"):
        pods = release.pod_ids()
        release.upgrade(replicas=5, zones={"spread": "preferred"})
        assert not pods & release.pod_ids()
    workload.finish()
    release.api.call("DELETE", "/api/v1/nodes/tainted")


def two_brokers(release: Release) -> None:
    def tiebreaker_id() -> str:
        return release.kubelet.pod(release.namespace, "ottla-tiebreaker-0").metadata["uid"]

    release.upgrade(replicas=2, tiebreaker={"enabled": True}, zones={"enabled": True})
    workload = start_workload(release)
    wait_for("two replicas of each partition", lambda: {len(one) for one in workload.replicas()} == {2})
    release.refuses("tiebreaker.enabled cannot change", replicas=3, tiebreaker={"enabled": False})
    with workload.step("rolling upgrade"):
        pods, tiebreaker = release.pod_ids(), tiebreaker_id()
        release.upgrade(image={"tag": "next"}, schemaRegistry={"enabled": True})
        assert not pods & release.pod_ids() and tiebreaker_id() != tiebreaker
    with workload.step("one broker stays down"):
        evicted = release.pod(1)
        release.kubelet.held.add(evicted.name)
        wait_for("the eviction", lambda: release.evict(1))
        wait_for("the pod's replacement", lambda: release.pod(1) is not evicted)
        workload.catch_up()
        assert not release.evict("tiebreaker-0"), "the budget allowed a second eviction"
        release.kubelet.held.clear()
        release.wait_for_rollout()
    wait_for("a cluster without risks", lambda: release.pod(0).execute(["ottla", "cluster", "health", "--strict"]).returncode == 0)
    workload.finish()


def lost_majority(release: Release) -> None:
    def keep_stopped(*brokers: int) -> None:
        done = release.try_upgrade({"stoppedBrokers": brokers})
        assert done.returncode == 0, done.stdout
        for broker in range(3):
            release.pod(broker).sync_volumes()

    def recreate(*brokers: int) -> None:
        old = release.pod_ids()
        run("kubectl", "--namespace", release.namespace, "delete", "pod", *(f"ottla-{broker}" for broker in brokers))
        wait_for("live pods", lambda: all(pod.metadata["uid"] not in old and pod.passes(pod.container["livenessProbe"]) for pod in map(release.pod, brokers)))

    release.upgrade(tls={"enabled": True}, auth={"enabled": True})
    release.ottla(f"topic create {TOPIC} --assignment 0,1,2")
    value = payload.value(TOPIC, 0, 0).decode()
    assert release.pod(0).execute(["sh", "-c", f'echo "$0" | ottla produce {TOPIC}', value]).returncode == 0
    keep_stopped(0, 1, 2)
    run("kubectl", "--namespace", release.namespace, "delete", "pvc", "data-ottla-1", "data-ottla-2", "--wait=false")
    recreate(0, 1, 2)
    # A pod whose broker is stopped must end on SIGTERM too.
    recreate(2)
    survivor = release.pod(0)
    assert not survivor.passes(survivor.container["readinessProbe"])
    assert survivor.execute(["bash", "-c", "</dev/tcp/::1/9644"]).returncode == 0, "probes over IPv6 would fail"
    for option in ("--dry-run", "--yes"):
        done = survivor.execute(["bash", "/etc/ottla/chart/pod.sh", "recover", option])
        assert done.returncode == 0, done.stdout + done.stderr
    keep_stopped(1, 2)
    wait_for("the survivor", lambda: survivor.passes(survivor.container["readinessProbe"]))
    keep_stopped()
    release.wait_for_rollout()
    wait_for("a healthy cluster", lambda: survivor.execute(["ottla", "cluster", "health"]).returncode == 0)
    assert value in release.ottla(f"consume {TOPIC} -o start -n 1")


SCENARIOS = {one.__name__.replace("_", "-"): one
             for one in (lifecycle, growth, secured, declared, existing_secrets, values, http_services, mirror, zones, two_brokers, lost_majority)}
