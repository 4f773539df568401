"""What the Python drivers share: running cases one after the other and reporting them to the runner.

A driver prints one JSON line per case on standard output: {"case": name, "ok": bool, "seconds": s, "detail": text}.
`restart_broker()` asks the runner to restart the broker and returns when the new one answers.
On the production layout the environment has COMPAT_REPLICAS, and for a driver that logs in, its settings (`secured_environment` in ../run).
"""
import json, os, sys, time, traceback, uuid
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support.waiting import Waiter

REPLICAS = int(os.environ.get("COMPAT_REPLICAS", 1))


def librdkafka_settings(bootstrap: str) -> dict[str, str]:
    """The bootstrap servers, and the settings in the file that kcat reads."""
    lines = open(os.environ["KCAT_CONFIG"]).read().splitlines() if "KCAT_CONFIG" in os.environ else []
    return {"bootstrap.servers": bootstrap} | dict(line.split("=", 1) for line in lines)


def unique(prefix):
    return f"{prefix}-{uuid.uuid4().hex[:10]}"


def payloads(topic: str, count: int, prefix: str = "v") -> list[str]:
    """Values of one size that name their topic and their sequence, for a case that writes to one partition."""
    return [f"@{topic}/{prefix}{sequence:05}/" for sequence in range(count)]


def same(got, want, what="value"):
    assert got == want, f"{what}: got {str(got)[:300]!r}, expected {str(want)[:300]!r}"


def until(reached, what, limit=60, pause=0):
    """Tries again until `reached` says so; `what` tells how far it came."""
    assert Waiter(limit, pause).holds(reached), f"not within {limit} s: {what()}"


def restart_broker():
    print(json.dumps({"ask": "restart"}), flush=True)
    answer = sys.stdin.readline().strip()
    assert answer == "restarted", f"the runner said {answer!r}"


def run(cases, only):
    for name, case in cases.items():
        if only and name not in only:
            continue
        began = time.monotonic()
        result = {"case": name, "ok": True, "detail": ""}
        try:
            case()
        except BaseException:
            result |= {"ok": False, "detail": traceback.format_exc(limit=4)[-1500:]}
        print(json.dumps(result | {"seconds": round(time.monotonic() - began, 2)}), flush=True)
