"""What the cases share: a time limit, waiting, comparing, and programs that end with their case."""

import contextlib
import json
import os
import random
import re
import signal
import subprocess
import time
import traceback
import urllib.error
import urllib.request
from pathlib import Path

from broker_client import Broker
from support.waiting import Waiter

HERE = Path(__file__).resolve().parent
LIMIT = 120  # seconds for one case
retry = Waiter(pause=0.25, retry_on=(AssertionError,)).retry


class Run(Broker):
    """One case: the broker, a folder for logs, random numbers from the seed, and the programs that were started."""

    def __init__(self, clients, seed, folder):
        super().__init__(*clients)
        self.random, self.folder, self.programs = random.Random(f"{seed} {folder.name}"), folder, []
        folder.mkdir(mode=0o755)

    def start(self, name, *cmd, env=None, cwd=None, end_with=signal.SIGKILL):
        """Starts a program in a process group of its own; what it says goes to NAME.log."""
        with open(self.folder / f"{name}.log", "ab") as log:
            p = subprocess.Popen(
                list(map(str, cmd)),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=cwd or self.folder,
                env={**os.environ, **(env or {})},
                start_new_session=True,
            )
        self.programs.append((p, end_with))
        return p

    def restart_brokers(self):
        """Asks the caller, which owns the brokers, to restart them, and waits until they are back."""
        assert self.restart_fd is not None, "this case needs --restart-fd"
        os.write(self.restart_fd, b"restart\n")
        assert os.read(self.restart_fd, 64), "the caller did not restart the brokers"
        # An admin client from before the restart can hang on a request to a group's coordinator, on Kafka too.
        vars(self).pop("admin", None)

    def complaint(self):
        """What the engine's own logs say went wrong: the last errors and causes, the newest first, each once."""
        seen = {}
        for log in sorted(self.folder.glob("*.log")):
            for line in log.read_text(errors="replace").splitlines():
                if re.search(r"^\S+ \S+ ERROR |^(Caused by: )?[\w.$]+(Exception|Error)\b", line):
                    message = re.sub(r"^\[[^]]*\] ", "", line)[:450]
                    seen.pop(message, None)
                    seen[message] = True
        return " | ".join(list(seen)[:-5:-1])


def kill(p, with_signal=signal.SIGKILL, patience=30):
    """Ends a program that start() began, its children with it."""
    if p.poll() is None and with_signal != signal.SIGKILL:
        p.send_signal(with_signal)
        with contextlib.suppress(subprocess.TimeoutExpired):
            p.wait(patience)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(p.pid, signal.SIGKILL)
    p.wait()


class Late(Exception):
    """The time of a case is over. Not an AssertionError: retry() would go on."""


def late(*_):
    raise Late(f"not done within {LIMIT} s")


def attempt(case, r):
    """The result of a case: what it returns is a remark, what it raises is why it failed."""
    began = time.monotonic()
    signal.signal(signal.SIGALRM, late)
    signal.alarm(LIMIT)
    try:
        result, detail = "pass", case(r) or ""
    except Exception as e:
        signal.alarm(0)
        at = [f for f in traceback.extract_tb(e.__traceback__) if Path(f.filename).parent == HERE and Path(f.filename).name != "engine.py"]
        said = r.complaint()
        result, detail = "fail", (f"{Path(at[-1].filename).name}:{at[-1].lineno}: " if at else "") + (str(e) or type(e).__name__)[:500]
        detail += f" || the engine says: {said}" if said else ""
    finally:
        signal.alarm(0)
        for p, with_signal in reversed(r.programs):
            kill(p, with_signal)
    return {"result": result, "seconds": round(time.monotonic() - began, 2), "detail": detail[:2000]}


def same(got, want, what="records"):
    """Both are equal, or an error that says where two lists part."""
    assert isinstance(want, list) or got == want, f"{got} {what}, {want} wanted"
    if got != want:
        at = next((i for i, (g, w) in enumerate(zip(got, want, strict=False)) if g != w), min(len(got), len(want)))
        raise AssertionError(f"{len(got)} {what}, {len(want)} wanted; at {at} there is {str(got[at : at + 1])[:150]}, wanted {str(want[at : at + 1])[:150]}")


def http(method, url, body=None):
    """JSON in, JSON out; an answer that is an error is an AssertionError with its text, so that retry() asks again."""
    data, path = None if body is None else json.dumps(body).encode(), url.split("/", 3)[-1]
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method), timeout=30) as a:
            text = a.read()
            return json.loads(text) if text else None
    except urllib.error.HTTPError as e:
        raise AssertionError(f"{method} {path}: {e.code} {e.read().decode(errors='replace')[:400]}") from None
    except OSError as e:
        raise AssertionError(f"{method} {path}: {e}") from None
