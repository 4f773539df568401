"""A real etcd, API server, controller manager and scheduler, and a client for them.

They run in the test's own network and process namespaces, so their ports are free and they end with the test.
"""
import json
import os
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from support.waiting import Waiter

Json = dict[str, Any]

#: The test's address on the pods' network, which is also every node's.
HOST = "10.88.0.1"
SERVER = "https://127.0.0.1:6443"
CONTROLLERS = ["statefulset", "job", "disruption", "serviceaccount", "garbage-collector", "endpointslice", "persistentvolume-binder"]
wait_for = Waiter(240, pause=0.25).until


def run(*command: str | Path) -> str:
    done = subprocess.run(command, text=True, capture_output=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


class ApiError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status


class ControlPlane:
    def __init__(self, folder: Path) -> None:
        self.folder, self.token = folder, secrets.token_hex()
        self.certificate, self.key = folder / "certs/apiserver.crt", folder / "certs/apiserver.key"
        (folder / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        self.start("etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={folder}/certs", "--bind-address=127.0.0.1",
            f"--advertise-address={HOST}", f"--token-auth-file={folder}/tokens", "--service-cluster-ip-range=10.96.0.0/24",
            f"--service-account-key-file={self.signing_key()}", f"--service-account-signing-key-file={self.signing_key()}",
            f"--service-account-issuer={SERVER}", "--disable-admission-plugins=TaintNodesByCondition,StorageObjectInUseProtection",
            # The default from Kubernetes 1.35 on.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        wait_for("the API server's certificate", self.key.exists)
        self.tls = ssl.create_default_context(cafile=self.certificate)
        wait_for("the API server", self.is_ready)
        config = folder / "kubeconfig"
        config.touch(0o600)
        config.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }))
        os.environ.update(KUBECONFIG=str(config), HOME=str(folder))
        options = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
        self.start("kube-controller-manager", *options, "--controllers=" + ",".join(f"{name}-controller" for name in CONTROLLERS))
        # If the scheduler misses that a pod's claim was bound, it looks again only after five minutes by default.
        self.start("kube-scheduler", *options, "--pod-max-in-unschedulable-pods-duration=5s")

    def signing_key(self) -> Path:
        key = self.folder / "signing.key"
        if not key.exists():
            run("openssl", "genrsa", "-out", key, "2048")
        return key

    def start(self, *command: str) -> None:
        with (self.folder / f"logs/{command[0]}.log").open("w") as log:
            subprocess.Popen(command, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        try:
            return bool(self.call("GET", "/api/v1/namespaces/default/services/kubernetes"))
        except (OSError, ApiError):
            return False

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(SERVER + path, json.dumps(body).encode() if body else None, headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=120) as response:
                return dict(json.load(response))
        except urllib.error.HTTPError as error:
            raise ApiError(error.code, error.read().decode()) from None

    def items(self, path: str) -> list[Json]:
        return list(self.call("GET", path)["items"] or [])
