"""What the suites share: running programs with a time limit, running cases side by side, preparing things once."""

import concurrent.futures
import contextlib
import fnmatch
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from pathlib import Path

from support.waiting import Waiter

KIT = Path(__file__).resolve().parent.parent
CACHE = Path(os.environ.get("KIT_CACHE", Path.home() / ".cache" / "kafka-kit"))
DETAIL_LINES = 25
eventually = Waiter(15, pause=0.3, retry_on=(AssertionError,)).retry


class Skip(Exception):
    """The case does not apply; the text says why."""


class Context:
    def __init__(self, bootstrap, only=(), version="4.3.0", jobs=2, install_deps=False):
        self.bootstrap, self.only, self.version = bootstrap, list(only), version
        self.jobs, self.install_deps = jobs, install_deps
        self.work = Path(tempfile.mkdtemp(prefix="kafka-suite-"))
        self.extra = {}  # what a suite wants noted in its result file

    @property
    def first(self):
        host, port = self.bootstrap.split(",")[0].rsplit(":", 1)
        return host, int(port)

    def wanted(self, name):
        return not self.only or any(fnmatch.fnmatch(name, p) or name.startswith(p) for p in self.only)


def say(text):
    print(text, file=sys.stderr, flush=True)


def tail(text, lines=DETAIL_LINES):
    return "\n".join(line[:400] for line in text.rstrip().splitlines()[-lines:])


def unique(prefix="kit"):
    return f"{prefix}-{uuid.uuid4().hex[:10]}"


def need(ctx, packages):
    """packages: {Debian package: a command on PATH or a file that it brings}. Installs, or says how to."""
    missing = [p for p, probe in packages.items() if not (Path(probe).exists() if probe.startswith("/") else shutil.which(probe))]
    if not missing:
        return
    if ctx.install_deps and os.geteuid() == 0:
        subprocess.run(["apt-get", "install", "-y", "--no-install-recommends", *missing], check=True, stdout=subprocess.DEVNULL)
    else:
        sys.exit(f"suite: Debian packages are missing; as root:\n  apt-get update && apt-get install -y --no-install-recommends {' '.join(missing)}")


def once(name, build):
    """A directory in the cache that `build(directory)` fills; kept when it succeeded, made anew when it did not."""
    home = CACHE / "suites" / name
    if not (home / ".complete").exists():
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir(parents=True)
        say(f"suite: preparing {name} in the cache (once)")
        build(home)
        (home / ".complete").touch()
    return home


def build_step(home, cmd, cwd=None, env=None):
    """One step of a build; its output goes to HOME/build.log, whose end is shown when it fails."""
    log = home / "build.log"
    with open(log, "ab") as out:
        rc = subprocess.run(
            ["nice", "-n", "10", *map(str, cmd)],
            cwd=cwd or home,
            stdout=out,
            stderr=out,
            stdin=subprocess.DEVNULL,
            env={**os.environ, **(env or {})},
            check=False,
        ).returncode
    if rc:
        sys.exit(f"suite: {' '.join(map(str, cmd))} failed ({rc}), see {log}\n" + tail(log.read_text(errors="replace")))


LIVE = set()  # what run() has under way


class Done:
    def __init__(self, rc, out, err, timed_out):
        self.rc, self.out, self.err, self.timed_out = rc, out, err, timed_out

    @property
    def both(self):
        return self.out + (("\n" if self.out and not self.out.endswith("\n") else "") + self.err if self.err else "")


def run(cmd, timeout, env=None, cwd=None, stdin=None, merge=False, binary=False):
    """Runs a program in a process group of its own, which is ended as a whole when the time is over."""
    p = subprocess.Popen(
        [str(c) for c in cmd],
        stdin=subprocess.PIPE if stdin is not None else subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT if merge else subprocess.PIPE,
        env={**os.environ, **(env or {})},
        cwd=cwd,
        start_new_session=True,
    )
    data = stdin.encode() if isinstance(stdin, str) else stdin
    LIVE.add(p)
    timed_out = False
    try:
        out, err = p.communicate(data, timeout=timeout)
    except subprocess.TimeoutExpired:
        timed_out = True
        end(p)
        out, err = p.communicate()
    LIVE.discard(p)
    decode = (lambda b: b or b"") if binary else (lambda b: (b or b"").decode(errors="replace"))
    return Done(p.returncode, decode(out), (err or b"").decode(errors="replace"), timed_out)


def end(p, grace=0):
    """Ends a program started by this module, its children with it."""
    if grace:
        p.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            p.wait(grace)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(p.pid, signal.SIGKILL)


def end_all(*_):
    """For a runner that is itself told to stop: nothing it started stays behind."""
    for p in list(LIVE):
        end(p)
    os._exit(130)


def result(what, seconds, detail=""):
    r = {"result": what, "seconds": round(seconds, 2)}
    if detail:
        r["detail"] = tail(detail)
    return r


def each(ctx, items, work, jobs=None):
    """Runs work(item) -> {case: result} for every item, some at a time, and shows progress; merges the answers."""
    answers, lock = {}, threading.Lock()

    def one(item):
        got = work(item)
        with lock:
            answers.update(got)
            for name, r in sorted(got.items()):
                say(f"  {r['result']:5} {r['seconds']:7.1f}s  {name}")

    with concurrent.futures.ThreadPoolExecutor(jobs or ctx.jobs) as pool:
        for f in [pool.submit(one, i) for i in items]:
            f.result()
    return answers


def scripted(ctx, cases, jobs=None):
    """cases: functions taking the context; pass = returns, fail = raises, skip = raises Skip. Names lose the underscores."""

    def work(fn):
        name, began = case_name(fn), time.monotonic()
        try:
            fn(ctx)
            return {name: result("pass", time.monotonic() - began)}
        except Skip as s:
            return {name: result("skip", time.monotonic() - began, str(s))}
        except Exception as e:
            text = str(e) if isinstance(e, AssertionError) and str(e) else f"{type(e).__name__}: {e}"
            return {name: result("fail", time.monotonic() - began, where(e) + text)}

    return each(ctx, [c for c in cases if ctx.wanted(case_name(c))], work, jobs)


def case_name(fn):
    return fn.__name__.replace("_", "-")


def where(e):
    """The source line of the check that failed, for a reader without the traceback."""
    import traceback

    frames = [f for f in traceback.extract_tb(e.__traceback__) if Path(f.filename).parent == Path(__file__).parent and Path(f.filename) != Path(__file__)]
    return "".join(f"{Path(f.filename).name}:{f.lineno}: {f.line}\n" for f in frames)
