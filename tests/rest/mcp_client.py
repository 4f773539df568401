"""Produces with kafka-mcp: `mcp_client.py URL`.

Reads a JSON array with the arguments of each `produce_record` call, and prints an array of their results.
A call that raises an exception has the result `{"raised": MESSAGE}`.
"""

import json
import sys
from typing import Any

from kafka_mcp.api.api_client_kafka import KafkaApi


def produce(api: KafkaApi, arguments: dict[str, Any]) -> Any:
    try:
        return api.produce_record(**arguments)
    # The client raises this class itself.
    except Exception as error:
        return {"raised": f"{type(error).__name__}: {error}"}


if __name__ == "__main__":
    client = KafkaApi(sys.argv[1])
    json.dump([produce(client, arguments) for arguments in json.load(sys.stdin)], sys.stdout)
