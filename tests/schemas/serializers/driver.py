"""Talks to a driver: a process that wraps the serializers of one library.

A driver reads one JSON request per line and answers with `result` or `error`. It uses a new registry client for each request, so
that no cache hides the registry. Bytes are in base64. A request has:

  action                 `serialize` (`value` to a record) or `deserialize` (`record` to a value)
  url, login             the registry, and `user:password` or an empty string
  topic
  schema                 as in the REST API
  message, descriptors   for Protobuf: the full name, and a FileDescriptorSet in place of generated code
  header                 whether the schema id goes in a header
"""
import json
import subprocess
from typing import Any


class DriverError(Exception):
    """The library failed. If the registry refused, the text has `status N`."""


class Driver:
    def __init__(self, name: str, command: list[str]) -> None:
        self.name = name
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, action: str, **request: object) -> Any:
        assert self.process.stdin and self.process.stdout
        print(json.dumps({"action": action, **request}), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, f"the driver {self.name} has exited"
        response = json.loads(line)
        if "error" in response:
            raise DriverError(f"{self.name} could not {action}: {response['error']}")
        return response["result"]

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()
