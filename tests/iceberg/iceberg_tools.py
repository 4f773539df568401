"""Installs the readers of Iceberg tables, once. Other suites may import it: it needs only the standard library."""

import importlib.util
import os
import sys
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support.tools import CONFLUENT_VERSION, python_with

HERE = Path(__file__).resolve().parent
TESTS = HERE.parent
CACHE = TESTS.parent / "target/compat"
DUCKDB = "1.5.5"
PYICEBERG = "0.12.0"
EXTENSIONS = ("avro", "httpfs", "iceberg")


def python() -> Path:
    """An interpreter with PyIceberg, DuckDB, its extensions and confluent-kafka."""
    pins = [f"pyiceberg[pyarrow,pyiceberg-core]=={PYICEBERG}", "pyarrow==27.0.0", f"duckdb=={DUCKDB}", "pytz", f"confluent-kafka=={CONFLUENT_VERSION}"]
    pins += ["fastavro==1.16.0", "protobuf==7.37.1", *(f"duckdb-extension-{name}=={DUCKDB}" for name in EXTENSIONS)]
    return python_with(CACHE / f"venv-iceberg-{PYICEBERG}-{DUCKDB}-{CONFLUENT_VERSION}", "--no-compile", *pins) / "python"


def duckdb_connection() -> Any:
    """A DuckDB that has its extensions, so `INSTALL iceberg` downloads nothing. Call it in `python()`."""
    settings = {"autoinstall_known_extensions": False, "extension_directory": str(Path(sys.prefix) / "duckdb-extensions")}
    connection = importlib.import_module("duckdb").connect(config=settings)
    for name in EXTENSIONS:
        package = Path(importlib.util.find_spec(f"duckdb_extension_{name}").origin).parent
        connection.install_extension(str(next(package.rglob(f"{name}.duckdb_extension"))))
        connection.load_extension(name)
    return connection


def enter() -> None:
    """Restarts the script in `python()`, with the other suites' modules on its path."""
    interpreter = python()
    if Path(sys.prefix).resolve() != interpreter.parents[1].resolve():
        os.execv(interpreter, [interpreter, "-u", *sys.argv])
    sys.path += [str(TESTS / name) for name in ("mirroring", "compat", "evidence", "kit", "kit/engines")]
    # AWS's libraries would otherwise ask the network for a region and credentials.
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_REGION="us-east-1", TZ="UTC")
