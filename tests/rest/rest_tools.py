"""Installs the clients of the REST API, once. It needs only the standard library."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support.tools import CONFLUENT_VERSION, exclusive, need, python_with

HERE = Path(__file__).resolve().parent
CACHE = HERE.parents[1] / "target/compat"
BRIDGE_CLIENT = "0.7.1"
KAFKA_MCP = "2.4.4"


def enter() -> None:
    """Restarts the script in an interpreter with confluent-kafka, its serializers and kafka-bridge-client."""
    need(("curl", "curl"), ("openssl", "openssl"))
    pins = [f"confluent-kafka[avro,protobuf,json]=={CONFLUENT_VERSION}", "fastavro==1.14.0", "jsonschema==4.26.0", "protobuf==7.37.1"]
    programs = python_with(CACHE / f"venv-rest-{CONFLUENT_VERSION}-{BRIDGE_CLIENT}", "--no-compile", *pins, f"kafka-bridge-client=={BRIDGE_CLIENT}")
    if Path(sys.prefix).resolve() != programs.parent.resolve():
        os.execv(programs / "python", [str(programs / "python"), "-u", *sys.argv])
    # The clients would send requests for 127.0.0.1 to a configured proxy.
    os.environ.update(no_proxy="*", NO_PROXY="*")


@exclusive
def python_with_kafka_mcp() -> Path:
    """kafka-mcp needs Python 3.12, which is newer than Debian 12's, so the interpreter comes from conda-forge."""
    home = CACHE / f"python-kafka-mcp-{KAFKA_MCP}"
    if not (home / ".complete").exists():
        assert shutil.which("micromamba"), "micromamba is missing: see https://mamba.readthedocs.io"
        shutil.rmtree(home, ignore_errors=True)
        channel = ["--override-channels", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", "--quiet", "--yes", "--prefix", home, *channel, "python=3.12", "pip"], check=True, stdout=sys.stderr)
        subprocess.run([home / "bin/python", "-m", "pip", "install", "-q", "--no-compile", f"kafka-mcp=={KAFKA_MCP}"], check=True, stdout=sys.stderr)
        (home / ".complete").touch()
    return home / "bin/python"
