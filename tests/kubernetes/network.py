"""Stands in for cluster DNS, kube-proxy, load balancers and ExternalDNS, from the real Services and EndpointSlices."""
import contextlib
import itertools
import socket
import struct
import threading
from collections.abc import Callable
from pathlib import Path

from control_plane import HOST, ControlPlane, Json, run

Address = tuple[str, int]
EXTERNAL_DNS = "external-dns.alpha.kubernetes.io/hostname"


def spawn(target: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=target, args=arguments, daemon=True).start()


def copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Network:
    def __init__(self, folder: Path) -> None:
        self.names: dict[str, list[str]] = {}
        self.backends: dict[Address, list[Address]] = {}
        self.listening: set[Address] = set()
        # Without its own MAC address, a bridge changes it when pods come and go.
        for command in ("link set lo up", "link add pods address 02:00:00:00:00:01 type bridge", f"address add {HOST}/24 dev pods",
                        "link set pods up", "route add local 10.96.0.0/24 dev lo"):
            run("ip", *command.split())
        (folder / "resolv.conf").write_text(f"nameserver {HOST}\n")
        run("mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf")
        spawn(self.serve_dns)

    def serve_dns(self) -> None:
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((HOST, 53))
        while True:
            query, client = server.recvfrom(512)
            labels, end = [], 12
            while length := query[end]:
                labels.append(query[end + 1:end + 1 + length].decode())
                end += 1 + length
            known = self.names.get(".".join(labels), [])
            addresses = known if query[end + 1:end + 3] == b"\0\1" else []
            header = query[:2] + struct.pack(">5H", 0x8580 if known else 0x8583, 1, len(addresses), 0, 0)
            records = b"".join(struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) for address in addresses)
            with contextlib.suppress(OSError):
                server.sendto(header + query[12:end + 5] + records, client)

    def sync(self, api: ControlPlane) -> None:
        names: dict[str, list[str]] = {}
        backends: dict[Address, list[Address]] = {}
        slices = api.items("/apis/discovery.k8s.io/v1/endpointslices")
        for service in api.items("/api/v1/services?fieldSelector=metadata.namespace!=default"):
            metadata, spec = service["metadata"], service["spec"]
            name = f"{metadata['name']}.{metadata['namespace']}.svc.cluster.local"
            own = [one for one in slices if any(owner["uid"] == metadata["uid"] for owner in one["metadata"].get("ownerReferences", []))]
            ready = [(endpoint, one["ports"]) for one in own for endpoint in one["endpoints"] or [] if endpoint["conditions"]["ready"]]
            if spec["clusterIP"] == "None":
                names[name] = [endpoint["addresses"][0] for endpoint, _ in ready]
                names |= {f"{endpoint['hostname']}.{name}": endpoint["addresses"] for endpoint, _ in ready}
                continue
            names[name] = [spec["clusterIP"]]
            if spec["type"] == "LoadBalancer":
                names[metadata["annotations"][EXTERNAL_DNS]] = names[name]
                self.provision(api, service)
            for port in spec["ports"]:
                targets = [(endpoint["addresses"][0], one["port"]) for endpoint, ports in ready for one in ports if one["name"] == port["name"]]
                backends[spec["clusterIP"], port["port"]] = targets
                if spec["type"] == "NodePort":
                    backends[HOST, port["nodePort"]] = targets
        self.names, self.backends = names, backends
        for address in backends.keys() - self.listening:
            self.listening.add(address)
            spawn(self.proxy, socket.create_server(address))

    @staticmethod
    def provision(api: ControlPlane, service: Json) -> None:
        if not service["status"]["loadBalancer"]:
            path = "/api/v1/namespaces/{namespace}/services/{name}/status".format_map(service["metadata"])
            api.call("PATCH", path, {"status": {"loadBalancer": {"ingress": [{"ip": service["spec"]["clusterIP"]}]}}})

    def proxy(self, server: socket.socket) -> None:
        for count in itertools.count():
            client, _ = server.accept()
            if targets := self.backends.get(server.getsockname()):
                spawn(self.forward, client, targets[count % len(targets)])
            else:
                client.close()

    @staticmethod
    def forward(client: socket.socket, target: Address) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(target) as backend:
            spawn(copy, client, backend)
            copy(backend, client)
