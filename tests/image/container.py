"""Containers of an `Image`: namespaces of their own on a network of their own, without an engine.

Everything lies in the namespaces of the test (see `run`), which take it with them when it ends: nothing is reachable from the
machine's network, or left behind.
"""
import hashlib, itertools, os, re, select, shutil, socket, subprocess, tempfile, threading, time
from pathlib import Path

GATEWAY = "10.88.0.1"
NUMBERS = itertools.count(2)


def run(*command):
    subprocess.run(command, check=True)


def make_network(folder):
    """Where containers meet; the test itself is their host, with names of its own."""
    names = Path(folder) / "hosts"
    names.write_text("127.0.0.1 localhost\n")
    run("mount", "--bind", names, "/etc/hosts")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "containers", "type", "bridge")
    run("ip", "address", "add", f"{GATEWAY}/24", "dev", "containers")
    run("ip", "link", "set", "containers", "up")


def name_hosts(names):
    """What the test itself knows hosts by."""
    lines = ["127.0.0.1 localhost", *(f"{address} {name}" for name, address in names.items())]
    Path("/etc/hosts").write_text("\n".join(lines) + "\n")


def forward(port, address):
    """Publishes a port as engines do: by a program that passes the bytes on. Returns the socket of the host."""
    server = socket.create_server(("127.0.0.1", port))

    def pass_on(one, other):
        try:
            while data := one.recv(1 << 16):
                other.sendall(data)
        except OSError:
            pass
        for end in (one, other):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def serve():
        while True:
            try:
                client, _ = server.accept()
            except OSError:
                return
            try:
                inner = socket.create_connection(address, timeout=5)
                inner.settimeout(None)
            except OSError:
                client.close()
                continue
            for pair in ((client, inner), (inner, client)):
                threading.Thread(target=pass_on, args=pair, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return server


class Container:
    """One container: made with its address, so that others can be told of it before it starts."""

    def __init__(self, image, environment=(), entrypoint=None, command=None, hostname=None, volumes=(), memory=None):
        self.image, self.number = image, next(NUMBERS)
        self.address = f"10.88.0.{self.number}"
        self.id = hashlib.sha256(self.address.encode()).hexdigest()
        self.hostname = hostname or self.id[-12:]
        self.environment = {**image.environment, "HOSTNAME": self.hostname, **dict(environment)}
        # As with an engine, an entrypoint of one's own also takes the image's command away.
        own = entrypoint is not None
        self.words = (entrypoint if own else image.entrypoint) + (command or ([] if own else image.command))
        self.volumes, self.memory, self.user = list(volumes), memory, image.user
        self.log, self.grown, self.process, self.ports, self.servers = [], threading.Condition(), None, {}, []
        self.folder = Path(tempfile.mkdtemp(prefix="container-"))
        self.root = self.folder / "root"
        self._mount()

    def _mount(self):
        upper, work = self.folder / "upper", self.folder / "work"
        for folder in (self.root, upper, work):
            folder.mkdir()
        run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={self.image.root},upperdir={upper},workdir={work}", self.root)
        for volume in dict.fromkeys(self.image.volumes + self.volumes):
            # New volumes get what the image has there, and its owner.
            inner, source = self.root / volume.lstrip("/"), self.folder / f"volume{volume.replace('/', '-')}"
            known = inner.exists()
            inner.mkdir(parents=True, exist_ok=True)
            source.mkdir()
            if known:
                run("cp", "-aT", inner, source)
            run("mount", "--bind", source, inner)
        run("mount", "--rbind", "/dev", self.root / "dev")

    def knows(self, names):
        """Writes what the engine's name server would answer."""
        lines = ["127.0.0.1 localhost", f"{self.address} {self.hostname}", *(f"{address} {name}" for name, address in names.items())]
        (self.root / "etc/hosts").write_text("\n".join(lines) + "\n")

    def start(self):
        if not (self.root / "etc/hosts").exists():
            self.knows({})
        inner, outer = f"in{self.number}", f"out{self.number}"
        # It holds the namespaces, and gets the network before anything runs in them.
        self.holder = subprocess.Popen(["unshare", "--net", "--uts", "sh", "-c", f"hostname {self.hostname}; echo; exec sleep infinity"],
                                       stdout=subprocess.PIPE)
        self.holder.stdout.readline()
        run("ip", "link", "add", outer, "type", "veth", "peer", "name", inner, "netns", str(self.holder.pid))
        run("ip", "link", "set", outer, "master", "containers", "up")
        prefix = "64 nodad" if ":" in self.address else "24"
        for words in (f"link set lo up", f"address add {self.address}/{prefix} dev {inner}", f"link set {inner} up"):
            run("nsenter", "--net", "-t", str(self.holder.pid), "ip", *words.split())
        self.process = self._inside(["--pid", "--fork", "--kill-child"], self.words)
        for number, pipe in ((1, self.process.stdout), (2, self.process.stderr)):
            threading.Thread(target=self._read, args=(number, pipe), daemon=True).start()
        return self

    def _inside(self, namespaces, words, **options):
        """Runs words as the container's user in the container's namespaces."""
        enter = f'mount -t proc proc "{self.root}/proc" && exec chroot --userspec={self.user} --groups= "{self.root}" /usr/bin/env -C {self.image.folder} "$@"'
        command = ["nsenter", "--net", "--uts", "-t", str(self.holder.pid), "unshare", "--mount", *namespaces, "sh", "-c", enter, "sh", *words]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "stdin": subprocess.DEVNULL, **options}
        return subprocess.Popen(command, env=self.environment, **options)

    def _read(self, number, pipe):
        while data := os.read(pipe.fileno(), 1 << 16):
            with self.grown:
                self.log.append((number, data))
                self.grown.notify_all()
        with self.grown:
            self.log.append((number, b""))
            self.grown.notify_all()

    def said(self):
        return b"".join(data for _, data in self.log).decode(errors="replace")

    def execute(self, words, text=None):
        """What the engine's `exec` does; the exit code and what it wrote."""
        with self._inside(["--pid", "--fork", "--kill-child"], words, stdin=subprocess.PIPE) as process:
            said, errors = process.communicate(text.encode() if text else None, timeout=90)
        return process.returncode, (said + (errors if process.returncode else b"")).decode(errors="replace")

    def publish(self, inner, outer=0):
        server = forward(outer, (self.address, inner))
        self.servers.append(server)
        self.ports[inner] = server.getsockname()[1]
        return self.ports[inner]

    def put(self, path, text, mode):
        """Copies a file into the container, as root, whatever its user may do."""
        target = self.root / path.lstrip("/")
        target.with_suffix(".new").write_text(text)
        target.with_suffix(".new").chmod(mode)
        target.with_suffix(".new").rename(target)

    def wait_for(self, pattern, seconds=60):
        """Waits for a line of the log; says what there was instead."""
        deadline = time.monotonic() + seconds
        with self.grown:
            while not re.search(pattern, self.said()):
                left = deadline - time.monotonic()
                if left <= 0 or self.process.poll() is not None and self.log[-1:] == [(2, b"")]:
                    raise AssertionError(f"{pattern!r} never came; the log:\n{self.said()[-3000:]}")
                self.grown.wait(min(left, 1))

    def stop(self, patience=40):
        """Ends it as an engine does, and returns the exit code."""
        code, process = None, self.process
        for server in self.servers:
            # Closing alone does not wake who waits in it.
            server.shutdown(socket.SHUT_RDWR)
            server.close()
        self.servers.clear()
        if self.folder.exists() and process:
            # The first process of the namespace is the child of `unshare`.
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            for child in children.read_text().split() if process.poll() is None else []:
                os.kill(int(child), 15)
            try:
                code = process.wait(patience)
            except subprocess.TimeoutExpired:
                process.kill()
            self.holder.kill()
            self.holder.wait()
        subprocess.run(["umount", "-R", "-l", self.root], check=False)
        shutil.rmtree(self.folder, ignore_errors=True)
        return code
