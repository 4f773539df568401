"""A scenario's machines, each with its own host name, ports, home and /var/lib/ottla, and the commands that run on them.

Only for the first process of new mount, network and PID namespaces: its exit ends every process and frees every file.
"""
import contextlib
import itertools
import json
import os
import signal
import subprocess
import termios
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pages import ROOT
from support.waiting import Waiter

Json = dict[str, Any]
FOLDER = Path("/run/manual")
#: Seconds for one command or one poll. Only a failing test waits this long.
TIMEOUT = 120
#: Shortens the brokers' waits, and saves two cores the work of 150 replicated partitions.
FASTER = {
    "OTTLA_BALANCE_INTERVAL_MS": "1000", "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0", "KAFKA_REMOTE_LOG_MANAGER_TASK_INTERVAL_MS": "1000",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "3", "KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS": "3", "KAFKA_SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS": "3",
}
PROCESS_NUMBERS, HOST_NUMBERS = itertools.count(), itertools.count(1)


class CommandError(AssertionError):
    """A command had an unexpected exit code."""


def eventually(read: Callable[[], object], expected: object = True) -> None:
    """Polls until `read` returns the expected value. Its commands may fail meanwhile."""
    Waiter(TIMEOUT, retry_on=(CommandError,)).until_equal("a poll's result", read, expected)


def shell(script: str) -> None:
    subprocess.run(["bash", "-ec", script], check=True)


def isolate() -> None:
    """Makes the manual's paths private, and creates the machines' network. All machines share /etc/ottla and /srv/ottla."""
    assert os.getpid() == 1, "a scenario needs its own namespaces"
    shell(f"mount -t tmpfs tmpfs /run; mkdir {FOLDER}")
    for path in ("/etc", "/mnt", "/srv", "/var/lib", "/var/log"):
        if path == "/etc" or ROOT.is_relative_to(path):
            layer = f"{FOLDER}/overlays{path}"
            shell(f"mkdir -p {layer}/{{upper,work}}; mount -t overlay overlay -o lowerdir={path},upperdir={layer}/upper,workdir={layer}/work {path}")
        else:
            shell(f"mount -t tmpfs tmpfs {path}")
    shell("""
        for path in /etc/ottla /mnt/disk2 /srv/ottla /var/lib/ottla /var/lib/kafka /var/log/ottla; do mkdir -p $path; mount -t tmpfs tmpfs $path; done
        rm -f /etc/hosts /etc/nsswitch.conf
        echo '127.0.0.1 localhost' > /etc/hosts
        echo 'hosts: files' > /etc/nsswitch.conf
        ip link set lo up
        ip link add lan type bridge
        ip link set lan up""")


def add_host(address: str, *names: str) -> None:
    with open("/etc/hosts", "a") as hosts:
        print(address, *names, file=hosts)


class Process:
    """A command in bash, on a terminal whose user types `y` and Ctrl-D. Its stdout goes to a file."""

    def __init__(self, machine: Machine, command: str, env: dict[str, str]) -> None:
        self.machine, self.command, self.stderr = machine, command, ""
        self.file = FOLDER / f"{next(PROCESS_NUMBERS)}.stdout"
        self.exports = self.file.with_suffix(".env")
        keyboard, terminal = os.openpty()
        modes = termios.tcgetattr(terminal)
        modes[3] &= ~termios.ECHO
        termios.tcsetattr(terminal, termios.TCSANOW, modes)
        os.write(keyboard, b"y\n\x04")
        # With the trap, bash waits for a command that gets a signal, and passes on its exit code.
        # If bash started with the terminal as stdin, it would take control of it, and its exit would send SIGHUP to background jobs.
        script = f"exec <&2; cd; trap : INT TERM\n{command}\nstatus=$?; env -0 > {self.exports}; exit $status"
        with self.file.open("w") as stdout:
            self.child = subprocess.Popen([*machine.enter, "bash", "-eo", "pipefail", "-c", script], env=machine.env | env,
                                          stdin=subprocess.DEVNULL, stdout=stdout, stderr=terminal, start_new_session=True)
        os.close(terminal)
        self.reader = threading.Thread(target=self.read_stderr, args=[keyboard], daemon=True)
        self.reader.start()

    def read_stderr(self, keyboard: int) -> None:
        with contextlib.suppress(OSError), self.machine.log.open("ab", buffering=0) as log:
            while data := os.read(keyboard, 1 << 16):
                self.stderr += data.decode(errors="replace")
                log.write(data)
        os.close(keyboard)

    @property
    def stdout(self) -> str:
        return self.file.read_text(errors="replace")

    def __str__(self) -> str:
        return f"`{self.command}` on {self.machine.name}:\n{self.stdout[-2000:]}{self.stderr[-2000:]}"

    def wait(self, *codes: int) -> str:
        """The stdout, once it has exited with one of the codes, by default 0."""
        try:
            code = self.child.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"no exit after {TIMEOUT} s of {self}") from None
        if code not in (codes or (0,)):
            self.reader.join(1)
            raise CommandError(f"exit code {code} of {self}")
        return self.stdout

    def runs_until(self, condition: Callable[[], bool]) -> None:
        def check() -> bool:
            assert self.child.poll() is None, f"early exit of {self}"
            return condition()

        eventually(check)

    def signal(self, number: int) -> None:
        os.killpg(self.child.pid, number)

    def stop(self) -> str:
        self.signal(signal.SIGTERM)
        return self.wait(0, 130, 143)


class Machine:
    broker: Process

    def __init__(self, name: str, logs: Path) -> None:
        number = next(HOST_NUMBERS)
        self.name, self.address, self.home, self.log = name, f"10.0.0.{number}", FOLDER / name, logs / f"{name}.log"
        self.home.mkdir()
        # Without this, curl exits with 0 for a misspelt path.
        (self.home / ".curlrc").write_text("fail\n")
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.home), "TMPDIR": str(FOLDER), "LANG": "C.UTF-8", "NO_COLOR": "1"}
        holder = subprocess.Popen(["unshare", "--net", "--mount", "--uts", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
        assert holder.stdout and holder.stdout.readline(), "unshare failed"
        self.enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount", "--uts"]
        add_host(self.address, name)
        shell(f"ip link add host{number} type veth peer name eth0 netns {holder.pid}; ip link set host{number} master lan up")
        self.run(f"hostname {name}; mount -t tmpfs tmpfs /var/lib/ottla")
        self.run(f"ip link set lo up; ip address add {self.address}/24 dev eth0; ip link set eth0 up")

    def spawn(self, command: str, env: dict[str, str] | None = None) -> Process:
        print(f"{time.strftime('%T')} {self.name}$ {command}")
        return Process(self, command, env or {})

    def run(self, command: str, *codes: int) -> str:
        """Returns the stdout. Exported variables stay set for later commands."""
        process = self.spawn(command)
        output = process.wait(*codes)
        print(output[:2000], end="")
        if process.exports.exists():
            self.env = dict(entry.split("=", 1) for entry in process.exports.read_text().split("\0") if entry and not entry.startswith("SHLVL="))
        return output

    def items(self, arguments: str) -> list[Json]:
        """The JSON output of `ottla ARGUMENTS`, also of a check that fails."""
        return list(json.loads(self.run(f"ottla {arguments} --format json", 0, 3))["items"])

    def column(self, arguments: str, field: str) -> list[Any]:
        return [item[field] for item in self.items(arguments)]

    def configure(self, *lines: str, file: str = "server.properties") -> None:
        """Adds settings to a file, in place of those with the same keys."""
        path = self.home / file
        merged = "\n".join([path.read_text() if path.exists() else "", *lines]).splitlines()
        path.write_text("".join({line.partition("=")[0]: f"{line}\n" for line in merged if line}.values()))

    def start(self, command: str = "ottla serve -c server.properties") -> None:
        self.broker = self.spawn(command, FASTER)

    def wait_until_ready(self) -> None:
        self.broker.runs_until(lambda: bool(self.run("curl -fsS http://127.0.0.1:9644/readyz")))

    def serve(self, command: str = "ottla serve -c server.properties") -> None:
        self.start(command)
        self.wait_until_ready()

    def restart(self, *settings: str) -> None:
        self.broker.stop()
        self.configure(*settings)
        self.serve()

    def kill(self) -> None:
        self.broker.signal(signal.SIGKILL)
        self.broker.wait(-signal.SIGKILL)
        eventually(lambda: self.run("ss -Hltn"), "")

    def erase_disk(self) -> None:
        self.run("find /var/lib/ottla -mindepth 1 -delete")
