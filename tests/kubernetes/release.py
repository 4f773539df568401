"""A Helm release of the chart, in its own namespace, which enforces the restricted Pod Security Standard."""
import base64
import json
import subprocess
from pathlib import Path
from typing import Any

from control_plane import ApiError, Json, run, wait_for
from kubelet import Kubelet
from pod import Pod


def merged(base: Json, changes: Json) -> Json:
    return base | {key: merged(base.get(key, {}), value) if isinstance(value, dict) else value for key, value in changes.items()}


class Release:
    def __init__(self, kubelet: Kubelet, chart: Path, namespace: str) -> None:
        self.kubelet, self.api, self.chart, self.namespace = kubelet, kubelet.api, chart, namespace
        self.path = f"/api/v1/namespaces/{namespace}"
        self.stateful_set = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/ottla"
        self.client = {"bootstrap.servers": f"ottla.{namespace}.svc.cluster.local:9092"}
        self.values: Json = {
            "image": {"repository": "ottla"}, "restarts": {"delaySeconds": 1, "mayStopSeconds": 5},
            # The pods share the host's disk, which may be nearly full.
            "config": {"ottla.balance.disk.percent": 100, "ottla.balance.interval.ms": 500,
                       "offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0},
        }
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        wait_for("the default service account", lambda: self.api.items(f"{self.path}/serviceaccounts"))

    def helm(self, *arguments: str) -> str:
        return run("helm", "--namespace", self.namespace, *arguments)

    def try_upgrade(self, changes: Json, *options: str) -> subprocess.CompletedProcess[str]:
        command = ["helm", "upgrade", "--install", "--namespace", self.namespace, "ottla", str(self.chart), "--values=-", *options]
        values = json.dumps(merged(self.values, changes))
        return subprocess.run(command, input=values, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)

    def upgrade(self, **changes: Any) -> None:
        done = self.try_upgrade(changes)
        assert done.returncode == 0, done.stdout
        self.values = merged(self.values, changes)
        self.wait_for_rollout()

    def refuses(self, reason: str, **changes: Any) -> None:
        before = self.state()
        done = self.try_upgrade(changes)
        assert done.returncode != 0 and reason in done.stdout, f"{changes} was not refused with {reason!r}: {done.stdout}"
        assert self.state() == before, f"the refused {changes} changed the release"

    def state(self) -> object:
        objects = [one for kind in ("configmaps", "services") for one in self.api.items(f"{self.path}/{kind}")]
        contents = [one.get("data") or one["spec"] for one in objects if one["metadata"]["name"] != "ottla-prepare"]
        return contents, self.secrets(), self.pod_ids(), self.api.call("GET", self.stateful_set)["spec"]

    def wait_for_rollout(self) -> None:
        def is_done() -> bool:
            found = self.api.call("GET", self.stateful_set)
            counts = {found["status"].get(key) for key in ("replicas", "updatedReplicas", "availableReplicas")}
            return found["status"].get("observedGeneration") == found["metadata"]["generation"] and counts == {found["spec"]["replicas"]}

        wait_for("the rollout", is_done)

    def uninstall(self) -> None:
        self.helm("uninstall", "ottla")
        wait_for("the pods to end", lambda: not self.pod_ids())

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.api.items(f"{self.path}/pods?labelSelector=app.kubernetes.io/component=broker")}

    def pod(self, broker: int) -> Pod:
        return self.kubelet.pod(self.namespace, f"ottla-{broker}")

    def evict(self, broker: int | str) -> bool:
        """Whether the disruption budget allowed the eviction."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"ottla-{broker}"}}
        try:
            self.api.call("POST", f"{self.path}/pods/ottla-{broker}/eviction", eviction)
        except ApiError as error:
            if error.status != 429:
                raise
            return False
        return True

    def secrets(self) -> dict[str, dict[str, str]]:
        found = self.api.items(f"{self.path}/secrets?labelSelector=owner!=helm")
        return {one["metadata"]["name"]: {key: base64.b64decode(value).decode() for key, value in one["data"].items()} for one in found}

    def create_secret(self, name: str, data: dict[str, str]) -> None:
        self.api.call("POST", f"{self.path}/secrets", {"metadata": {"name": name}, "stringData": data})

    def ottla(self, command: str) -> str:
        """Runs a command as `kubectl exec ottla-0 -- ottla …` does."""
        done = self.pod(0).execute(["ottla", *command.split()])
        assert done.returncode == 0, f"ottla {command}: {done.stdout}{done.stderr}"
        return done.stdout
