"""Installs the clients of the REST API, once. It needs only the standard library."""

import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support.tools import CONFLUENT_VERSION, need, python_with

HERE = Path(__file__).resolve().parent
CACHE = HERE.parents[1] / "target/compat"
BRIDGE_CLIENT = "0.7.1"
KAFKA_MCP = "2.4.4"


def enter() -> None:
    """Restarts the script in an interpreter with confluent-kafka, its serializers and kafka-bridge-client."""
    need(("curl", "curl"), ("openssl", "openssl"))
    pins = [f"confluent-kafka[avro,protobuf,json]=={CONFLUENT_VERSION}", "fastavro==1.16.0", "jsonschema==4.26.0", "protobuf==7.37.1"]
    pins.append("cryptography==51.0.1")
    programs = python_with(CACHE / f"venv-rest-{CONFLUENT_VERSION}-{BRIDGE_CLIENT}", "--no-compile", *pins, f"kafka-bridge-client=={BRIDGE_CLIENT}")
    if Path(sys.prefix).resolve() != programs.parent.resolve():
        os.execv(programs / "python", [str(programs / "python"), "-u", *sys.argv])
    # The clients would send requests for 127.0.0.1 to a configured proxy.
    os.environ.update(no_proxy="*", NO_PROXY="*")


def python_with_kafka_mcp() -> Path:
    return python_with(CACHE / f"venv-kafka-mcp-{KAFKA_MCP}", "--no-compile", f"kafka-mcp=={KAFKA_MCP}") / "python"
