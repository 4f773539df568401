"""Runs one pod as its spec says, in the image's root file system and in namespaces of its own."""
import base64
import contextlib
import os
import re
import shlex
import signal
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from control_plane import HOST, ApiError, ControlPlane, Json, run

#: Any other field of a container fails the test, so that none is silently ignored.
CONTAINER_FIELDS = {
    "name", "image", "imagePullPolicy", "command", "env", "envFrom", "ports", "resources", "volumeMounts", "livenessProbe",
    "readinessProbe", "lifecycle", "securityContext", "terminationMessagePath", "terminationMessagePolicy",
}


def project(folder: Path, files: dict[str, str], mode: int) -> None:
    """Writes a Secret or ConfigMap as a kubelet does: each file is a link through `..data`, which is replaced."""
    version = folder / f"..{time.monotonic_ns()}"
    version.mkdir()
    for name, text in files.items():
        (version / name).write_text(text)
        (version / name).chmod(mode)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..new").symlink_to(version.name)
    (folder / "..new").rename(folder / "..data")


class Pod:
    def __init__(self, api: ControlPlane, image: Path, manifest: Json, number: int) -> None:
        self.api, self.image, self.number = api, image, number
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        (self.container,) = self.spec["containers"]
        assert self.container.keys() <= CONTAINER_FIELDS and "initContainers" not in self.spec and not self.spec["enableServiceLinks"]
        self.name, self.address = self.metadata["name"], f"10.88.0.{number}"
        self.namespace = f"/api/v1/namespaces/{self.metadata['namespace']}"
        self.folder = api.folder / f"pods/{number}"
        self.log = api.folder / f"logs/{number:03}-{self.name}.log"
        self.deleted = threading.Event()
        #: While this is clear the container is not started, as during a slow image pull.
        self.pulled = threading.Event()

    def data(self, kind: str, reference: Json) -> dict[str, str]:
        try:
            found = self.api.call("GET", f"{self.namespace}/{kind}/{reference.get('secretName') or reference['name']}")["data"]
        except ApiError as error:
            if error.status == 404 and reference.get("optional"):
                return {}
            raise
        return {key: base64.b64decode(value).decode() if kind == "secrets" else value for key, value in found.items()}

    def variables(self) -> dict[str, str]:
        found = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOSTNAME": self.name}
        for source in self.container.get("envFrom", []):
            found |= self.data("secrets", source["secretRef"])
        for variable in self.container["env"]:
            name, source = variable["name"], variable.get("valueFrom")
            if not source:
                found[name] = re.sub(r"\$\$|\$\((\w+)\)", lambda at: found.get(at[1], at[0]) if at[1] else "$", variable.get("value", ""))
            elif "fieldRef" in source:
                field = source["fieldRef"]["fieldPath"].removeprefix("metadata.")
                found[name] = self.metadata["labels"].get(field.split("'")[1], "") if field.startswith("labels[") else self.metadata[field]
            elif "secretKeyRef" in source:
                found[name] = self.data("secrets", source["secretKeyRef"])[source["secretKeyRef"]["key"]]
            elif data := self.data("configmaps", source["configMapKeyRef"]):
                found[name] = data[source["configMapKeyRef"]["key"]]
        return found

    def sync_volumes(self) -> dict[str, Path]:
        """Creates or updates the volumes, and returns their folders."""
        folders, group = {}, self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            (kind,) = volume.keys() - {"name"}
            folder = self.folder / "volumes" / volume["name"]
            if kind == "persistentVolumeClaim":
                claim = self.api.call("GET", f"{self.namespace}/persistentvolumeclaims/{volume[kind]['claimName']}")
                folder = self.api.folder / "volumes" / claim["spec"]["volumeName"]
            folder.mkdir(parents=True, exist_ok=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)
            if kind not in ("persistentVolumeClaim", "emptyDir"):
                project(folder, self.data(f"{kind.lower()}s", volume[kind]), volume[kind]["defaultMode"])
            folders[volume["name"]] = folder
        return folders

    def unprivileged(self, command: list[str]) -> list[str]:
        """Admission has already checked that the pod drops all capabilities and forbids privilege escalation."""
        user = "--reuid={runAsUser} --regid={runAsGroup} --groups={fsGroup}".format_map(self.spec["securityContext"])
        return ["setpriv", *user.split(), "--no-new-privs", "--bounding-set=-all", *command]

    def start(self) -> None:
        self.environment, volumes, root = self.variables(), self.sync_volumes(), self.folder / "root"
        root.mkdir()
        own = f"pod{self.number}"
        for command in (f"netns add {own}", f"link add {own} type veth peer name eth0 netns {own}", f"link set {own} master pods up",
                        f"-n {own} link set lo up", f"-n {own} address add {self.address}/24 dev eth0", f"-n {own} link set eth0 up",
                        f"-n {own} route add default via {HOST}"):
            run("ip", *command.split())
        domain = f"{self.metadata['namespace']}.svc.cluster.local"
        qualified = f"{self.name}.{self.spec['subdomain']}.{domain}" if "subdomain" in self.spec else ""
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{self.address} {qualified} {self.name}\n")
        (self.folder / "resolv.conf").write_text(f"nameserver {HOST}\nsearch {domain} svc.cluster.local cluster.local\noptions ndots:5\n")
        assert self.container["securityContext"]["readOnlyRootFilesystem"], "all pods share one root file system"
        steps = [["hostname", self.name], ["mount", "-o", "bind,ro", self.image, root],
                 ["mount", "--rbind", "/dev", root / "dev"], ["mount", "-t", "proc", "proc", root / "proc"]]
        for file in ("hosts", "resolv.conf"):
            (self.image / "etc" / file).touch()
            steps.append(["mount", "--bind", self.folder / file, root / "etc" / file])
        for mount in self.container["volumeMounts"]:
            path = mount["mountPath"].lstrip("/")
            (self.image / path).mkdir(parents=True, exist_ok=True)
            steps.append(["mount", "-o", "bind,ro" if mount.get("readOnly") else "bind", volumes[mount["name"]], root / path])
        steps.append(["exec", "chroot", root, *self.unprivileged(self.container["command"])])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        with self.log.open("a") as log:
            namespaces = ["nsenter", f"--net=/run/netns/{own}", "unshare", "--mount", "--uts", "--pid", "--fork"]
            self.process = subprocess.Popen([*namespaces, "sh", "-c", script], env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def pid(self) -> int:
        """The container's first process, which is the child of `unshare`."""
        return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def execute(self, command: list[str], timeout: float = 240) -> subprocess.CompletedProcess[str]:
        enter = ["nsenter", f"--target={self.pid()}", "--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        return subprocess.run([*enter, *self.unprivileged(command)], env=self.environment, input="", capture_output=True, text=True,
                              timeout=timeout, check=False)

    def report(self, phase: str, ready: str) -> None:
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "hostIP": HOST,
                  "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}]}
        self.update("PATCH", "/status", {"metadata": {"uid": self.metadata["uid"]}, "status": status})

    def update(self, method: str, suffix: str, body: Json) -> None:
        try:
            self.api.call(method, f"{self.namespace}/pods/{self.name}{suffix}", body)
        except ApiError as error:
            # A finished pod can be gone, or replaced by one of the same name.
            if error.status not in (404, 409):
                raise

    def passes(self, probe: Json) -> bool:
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == probe["httpGet"]["port"])
        try:
            with urllib.request.urlopen(f"http://{self.address}:{port}{probe['httpGet']['path']}", timeout=probe["timeoutSeconds"]):
                return True
        except OSError:
            return False

    def probe_while_running(self) -> None:
        due = {kind: 0.0 for kind in ("readinessProbe", "livenessProbe") if kind in self.container}
        failures, ready = dict.fromkeys(due, 0), False
        while not self.deleted.wait(0.1) and self.process.poll() is None:
            for kind in [kind for kind, at in due.items() if at <= time.monotonic()]:
                probe = self.container[kind]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self.passes(probe) else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "livenessProbe":
                    assert not has_failed, f"{self.name} failed its liveness probe"
                elif has_failed if ready else failures[kind] == 0:
                    ready = not ready
                    self.report("Running", str(ready))

    def terminate(self) -> None:
        grace = self.spec["terminationGracePeriodSeconds"]
        deadline = time.monotonic() + grace
        with contextlib.suppress(subprocess.TimeoutExpired):
            if "lifecycle" in self.container:
                self.execute(self.container["lifecycle"]["preStop"]["exec"]["command"], grace)
            os.kill(self.pid(), signal.SIGTERM)
            self.process.wait(deadline - time.monotonic())
        if self.process.poll() is None:
            os.kill(self.pid(), signal.SIGKILL)

    def run(self) -> None:
        self.pulled.wait()
        self.start()
        self.report("Running", "False")
        self.probe_while_running()
        if self.process.poll() is None:
            self.terminate()
        status = self.process.wait()
        # A kubelet would restart the container, which would hide the crash.
        is_expected = self.spec["restartPolicy"] == "Never" or (self.deleted.is_set() and status == 0)
        assert is_expected, f"{self.name} exited with {status}:\n{self.log.read_text()[-3000:]}"
        run("ip", "link", "delete", f"pod{self.number}")
        self.report("Failed" if status else "Succeeded", "False")
        self.deleted.wait()
        self.update("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}})
