"""docker/kubernetes.yaml as far as it can be tried without Kubernetes: variables, volumes, names and probes."""
import re, subprocess

import yaml
from container import Container, name_hosts
from image import REPOSITORY
from support.waiting import Waiter

PATIENCE = 60


def texts(entries, fields):
    """The variables of a pod, as kubelet puts them together."""
    found = {}
    for entry in entries:
        if "valueFrom" in entry:
            found[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            continue
        assert isinstance(entry["value"], str), f"{entry['name']} is no text, which the API refuses"
        found[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], entry["value"])
    return found


def probe(container, wish):
    """Asks as kubelet does, from outside of the pod."""
    get = wish["httpGet"]
    address = f"http://{container.address}:{get['port']}{get['path']}"
    return subprocess.run(["curl", "-sf", "-m", str(wish.get("timeoutSeconds", 1)), "-o", "/dev/null", address]).returncode == 0


def check(image, client, serves):
    """Starts the pods, waits until their probes succeed, and uses what they form."""
    parts = {(part["kind"], part["metadata"]["name"]): part for part in yaml.safe_load_all((REPOSITORY / "docker/kubernetes.yaml").read_text())}
    wish = parts["StatefulSet", "ottla"]["spec"]
    nodes = parts["Service", wish["serviceName"]]["spec"]
    assert nodes["clusterIP"] == "None" and nodes["publishNotReadyAddresses"], "pods would not find each other"
    assert wish["podManagementPolicy"] == "Parallel", "the first pod would wait for the others, which wait for it"
    pod = wish["template"]["spec"]
    inner, = pod["containers"]
    user = pod["securityContext"]
    assert image.user == f"{user['runAsUser']}:{user['runAsGroup']}"
    pods = []
    for index in range(wish["replicas"]):
        fields = {"metadata.namespace": "shop", "metadata.name": f"ottla-{index}", "metadata.labels['apps.kubernetes.io/pod-index']": str(index)}
        volumes = [mount["mountPath"] for mount in inner["volumeMounts"]]
        pods.append(Container(image, texts(inner["env"], fields), hostname=f"ottla-{index}", volumes=volumes))
    known = {f"{pod.hostname}.{wish['serviceName']}": pod.address for pod in pods}
    # Only these resolve in other namespaces, where the client is.
    qualified = {f"{name}.shop.svc": address for name, address in known.items()}
    try:
        for container in pods:
            container.knows(known | qualified)
            container.start()
        for container in pods:
            is_ready = lambda: all(probe(container, inner[f"{kind}Probe"]) for kind in ("liveness", "readiness"))
            assert Waiter(PATIENCE, pause=0.1).holds(is_ready), f"{container.hostname} is not ready: {container.said()[-3000:]}"
        name_hosts(qualified)
        serves(client, f"{pods[0].address}:9092")
    finally:
        for container in pods:
            container.stop()
