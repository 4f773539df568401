"""The schemas and values that the tests write, as parts of a driver's request."""
import subprocess
import sys
import tempfile
from base64 import b64encode
from functools import cache
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

SCHEMAS = Path(__file__).resolve().parent / "schemas"
EXTENSIONS = {"AVRO": "avsc", "PROTOBUF": "proto", "JSON": "json"}
CUSTOMER = {"name": "Žofie 🍏"}
ORDER = {"customer": CUSTOMER, "tags": ["gift", "fragile"], "price": 12.5}
#: The text to replace in an order's schema, and its replacement.
ADD_NOTE = {
    "AVRO": ('"double"}', '"double"}, {"name": "note", "type": "string", "default": ""}'),
    "PROTOBUF": ("= 3;", "= 3; string note = 4;"),
    "JSON": ('"number"}', '"number"}, "note": {"type": "string"}'),
}
PRICE_AS_STRING = {"AVRO": ("double", "string"), "PROTOBUF": ("double", "string"), "JSON": ("number", "string")}

Example = dict[str, Any]


@cache
def descriptors(text: str) -> str:
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "main.proto").write_text(text)
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"-I{SCHEMAS}", "--include_imports", "-oset", "main.proto"]
        subprocess.run(protoc, cwd=folder, check=True)
        return b64encode((Path(folder) / "set").read_bytes()).decode()


def source(name: str, kind: str) -> str:
    return (SCHEMAS / f"{name}.{EXTENSIONS[kind]}").read_text()


def example(kind: str, text: str, message: str, value: object) -> Example:
    protobuf = {"message": message, "descriptors": descriptors(text)} if kind == "PROTOBUF" else {}
    return {"schema": {"schemaType": kind, "schema": text}, "value": value, "header": False, "login": "", **protobuf}


def customer(kind: str) -> Example:
    return example(kind, source("customer", kind), "people.Customer", CUSTOMER)


@cache
def customer_reference(kind: str, url: str) -> dict[str, object]:
    subject = f"customer.{EXTENSIONS[kind]}"
    with SchemaRegistryClient({"url": url}) as client:
        client.register_schema(subject, Schema(source("customer", kind), kind))
    return {"name": "people.Customer" if kind == "AVRO" else subject, "subject": subject, "version": 1}


def order(kind: str, url: str, change: tuple[str, str] = ("", ""), **fields: object) -> Example:
    """Refers to the customer's schema, which it registers at `url`."""
    made = example(kind, source("order", kind).replace(*change), "shop.Order", ORDER | fields)
    made["schema"]["references"] = [customer_reference(kind, url)]
    return made


def protobuf_message(file: str, message: str, value: object) -> Example:
    return example("PROTOBUF", source(file, "PROTOBUF"), message, value)
