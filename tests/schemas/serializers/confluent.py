"""The driver for confluent-kafka's serializers. driver.py describes the protocol."""
import json
import sys
import traceback
from base64 import b64decode, b64encode
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory


def message_class(request: dict[str, Any]) -> Any:
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(b64decode(request["descriptors"])).file:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(request["message"]))


def serialize(client: SchemaRegistryClient, request: dict[str, Any]) -> object:
    schema, value = Schema.from_dict(request["schema"]), request["value"]
    settings = {"schema.id.serializer": header_schema_id_serializer} if request["header"] else {}
    if schema.schema_type == "AVRO":
        serializer = AvroSerializer(client, schema, conf=settings)
    elif schema.schema_type == "JSON":
        serializer = JSONSerializer(schema, client, conf=settings)
    else:
        value = json_format.ParseDict(value, message_class(request)())
        serializer = ProtobufSerializer(type(value), client, settings)
    headers: dict[str, bytes] = {}
    payload = serializer(value, SerializationContext(request["topic"], MessageField.VALUE, headers))
    return {"value": payload, "headers": headers}


def deserialize(client: SchemaRegistryClient, request: dict[str, Any]) -> object:
    kind, payload = request["schema"]["schemaType"], b64decode(request["record"]["value"])
    headers = {name: b64decode(value) for name, value in request["record"]["headers"].items()}
    context = SerializationContext(request["topic"], MessageField.VALUE, headers)
    if kind == "AVRO":
        return AvroDeserializer(client)(payload, context)
    if kind == "JSON":
        return JSONDeserializer(None, schema_registry_client=client)(payload, context)
    return json_format.MessageToDict(ProtobufDeserializer(message_class(request), schema_registry_client=client)(payload, context))


def handle(request: dict[str, Any]) -> dict[str, object]:
    login = {"basic.auth.user.info": request["login"]} if request["login"] else {}
    action = serialize if request["action"] == "serialize" else deserialize
    try:
        with SchemaRegistryClient({"url": request["url"], **login}) as client:
            return {"result": action(client, request)}
    except SchemaRegistryError as error:
        return {"error": f"status {error.http_status_code}: {error}"}
    except Exception:
        return {"error": traceback.format_exc()}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(handle(json.loads(line)), default=lambda data: b64encode(data).decode()), flush=True)
