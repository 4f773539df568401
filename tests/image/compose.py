"""Runs the compose files beside it as an engine would: variables, commands, volumes, ports, health checks, who waits for whom.

Of a file `x-bootstrap` says where clients go, on the host or in the container `x-inside`, and `x-data` in which volume the data has to be.
`x-clients` has the settings of each client to try, `x-refused` those of clients that must fail, and a service's `x-log` a pattern for its log.
"""
import shlex

import yaml
from container import Container, name_hosts
from support.waiting import Waiter

PATIENCE = 90


def words(value):
    return shlex.split(value) if isinstance(value, str) else value


def pairs(value):
    if isinstance(value, dict):
        return {name: "" if text is None else str(text) for name, text in value.items()}
    return dict(line.split("=", 1) for line in value or [])


def conditions(service):
    waits = service.get("depends_on", {})
    return waits if isinstance(waits, dict) else {name: {"condition": "service_started"} for name in waits}


def health(service, image):
    """The words of the health check."""
    test = service.get("healthcheck", {}).get("test", ["CMD", *image.health])
    if isinstance(test, str):
        return ["/bin/sh", "-c", test]
    return ["/bin/sh", "-c", test[1]] if test[0] == "CMD-SHELL" else test[1:]


def becomes_healthy(name, container, check):
    for _ in Waiter(PATIENCE, pause=0.2).attempts():
        code, said = container.execute(check)
        if code == 0:
            return
        if container.process.poll() is not None:
            break
    raise AssertionError(f"{name} is not healthy, {' '.join(check)}: {said}\n{container.said()[-3000:]}")


def container_of(image, service, folder):
    inner = [text.rsplit(":", 1)[-1] for text in service.get("volumes", [])]
    container = Container(image, pairs(service.get("environment")), words(service.get("entrypoint")), words(service.get("command")),
                          service.get("hostname"), inner)
    for text in service.get("volumes", []):
        if text.startswith("."):
            outer, path = text.split(":")
            for file in (folder / outer).iterdir():
                container.put(f"{path}/{file.name}", file.read_text(), 0o644)
    return container


def with_settings(client, settings):
    return lambda words, text=None: client([*words, *(word for setting in settings for word in ("-X", setting))], text)


def check(image, client, file, serves):
    """Starts the services of a file, waits until they are healthy, and uses them."""
    said = yaml.safe_load(file.read_text())
    services = said["services"]
    containers = {name: container_of(image, service, file.parent) for name, service in services.items()}
    known = {name: container.address for name, container in containers.items()}
    known |= {container.hostname: container.address for container in containers.values()}
    name_hosts(known)
    try:
        started = {}
        for name, service in services.items():
            for other, how in conditions(service).items():
                if how["condition"] == "service_healthy":
                    becomes_healthy(other, started[other], health(services[other], image))
            containers[name].knows(known)
            started[name] = containers[name].start()
            for port in service.get("ports", []):
                outer, _, inner = str(port).rpartition(":")
                started[name].publish(int(inner), int(outer.rpartition(":")[2] or 0))
        for name, service in services.items():
            if "x-ends" in service:
                code = started[name].process.wait(PATIENCE)
                assert code == service["x-ends"], f"{name} ended with {code}: {started[name].said()}"
            else:
                becomes_healthy(name, started[name], health(service, image))
            if "x-log" in service:
                started[name].wait_for(service["x-log"])
        try:
            client = containers[said["x-inside"]].execute if "x-inside" in said else client
            for number, settings in enumerate(said.get("x-clients", [[]])):
                serves(with_settings(client, settings), said["x-bootstrap"], f"things{number or ''}")
            for settings in said.get("x-refused", []):
                code, text = with_settings(client, settings)(["ottla", "topic", "list", "-b", said["x-bootstrap"]])
                assert code and "uthentication" in text, f"{settings}: exit {code}, {text}"
        except Exception as error:
            logs = "\n".join(f"--- {name}\n{container.said()[-3000:]}" for name, container in containers.items())
            raise AssertionError(f"{error}\n{logs}") from error
        if "x-data" in said:
            name, path = said["x-data"].split(":")
            volume = next(v for v in containers[name].volumes if path.startswith(v))
            outer = containers[name].folder / f"volume{volume.replace('/', '-')}"
            assert list(outer.rglob("meta.properties")), f"nothing is in the volume {path}"
    finally:
        for container in containers.values():
            container.stop()
