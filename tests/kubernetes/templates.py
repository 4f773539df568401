"""Checks of what `helm template` renders or refuses. They need no control plane, so every run starts with them."""
import base64
import json
import subprocess
import sys
import traceback
from pathlib import Path
from typing import Any

import yaml
from control_plane import Json

EXTERNAL = {"enabled": True, "host": "kafka-{id}.ottla.test", "allowInsecure": True}


class Chart:
    def __init__(self, path: Path) -> None:
        self.path = path

    def template(self, values: Json, *options: str) -> subprocess.CompletedProcess[str]:
        command = ["helm", "template", "ottla", str(self.path), "--set=image.repository=ottla,clusterSecret.existingSecret=own", "--values=-"]
        return subprocess.run([*command, *options], input=json.dumps(values), text=True, capture_output=True, check=False)

    def render(self, *options: str, **values: Any) -> dict[str, Json]:
        """The objects, by KIND/NAME."""
        done = self.template(values, *options)
        assert done.returncode == 0, done.stderr
        return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(done.stdout) if one}

    def refuses(self, reason: str, **values: Any) -> None:
        done = self.template(values)
        assert done.returncode != 0 and reason in done.stderr, f"{values} was not refused with {reason!r}: {done.stderr}"


def zone_spread_skips_tainted_nodes_and_can_be_relaxed(chart: Chart) -> None:
    for zones, action in (({}, "DoNotSchedule"), ({"spread": "preferred"}, "ScheduleAnyway")):
        pod = chart.render(zones={"enabled": True} | zones)["StatefulSet/ottla"]["spec"]["template"]
        (spread,) = pod["spec"]["topologySpreadConstraints"]
        assert (spread.get("nodeTaintsPolicy"), spread["whenUnsatisfiable"]) == ("Honor", action), spread


def source_ranges_need_a_load_balancer(chart: Chart) -> None:
    external = EXTERNAL | {"loadBalancerSourceRanges": ["2001:db8::/32"]}
    assert chart.render(external=external)["Service/ottla-external-0"]["spec"]["loadBalancerSourceRanges"] == ["2001:db8::/32"]
    chart.refuses("does not restrict a NodePort", external=external | {"type": "NodePort"})


def external_services_can_keep_client_addresses(chart: Chart) -> None:
    objects = chart.render(external=EXTERNAL | {"trafficPolicy": "Local"})
    local = {name for name, one in objects.items() if one.get("spec", {}).get("externalTrafficPolicy") == "Local"}
    assert local == {f"Service/ottla-external-{suffix}" for suffix in ("bootstrap", 0, 1, 2)}, local


def node_ports_can_have_an_ipv6_address(chart: Chart) -> None:
    objects = chart.render(external=EXTERNAL | {"type": "NodePort", "host": "[2001:db8::1]"}, tls={"enabled": True})
    certificate = base64.b64decode(objects["Secret/ottla-tls"]["data"]["tls.crt"])
    assert b"does match" in subprocess.check_output(["openssl", "x509", "-noout", "-checkip", "2001:db8::1"], input=certificate)


def large_numbers_are_exact_or_refused(chart: Chart) -> None:
    for number in (2**63 - 1, 2**53 + 1, -2**63):
        chart.refuses("put it in quotes", config={"log.retention.ms": number})
    config = {"quoted": str(2**63 - 1), "largest": 2**53 - 1, "round": 10**18, "ratio": 0.5}
    lines = chart.render(f"--set=config.flag={2**63 - 1}", config=config)["ConfigMap/ottla"]["data"]["server.properties"].splitlines()
    assert {f"{key}={value}" for key, value in (config | {"flag": 2**63 - 1}).items()} <= set(lines), lines


def the_job_has_its_own_identity(chart: Chart) -> None:
    text, shared = 'a"b: {{ .Release.Name }}\n#', {"inject": "true", "role": "broker", "sidecar": "true"}
    own = {"role": text, "sidecar": ""}
    objects = chart.render(podAnnotations=shared, prepare={"podAnnotations": own, "serviceAccount": {"annotations": {"role": text}}})
    job, account = objects["Job/ottla-prepare"], objects["ServiceAccount/ottla-prepare"]["metadata"]["annotations"]
    assert job["spec"]["template"]["spec"]["serviceAccountName"] == "ottla-prepare" and account["role"] == text
    assert account["helm.sh/hook"] == job["metadata"]["annotations"]["helm.sh/hook"] and int(account["helm.sh/hook-weight"]) < 0
    assert job["spec"]["template"]["metadata"]["annotations"] == shared | own
    assert shared.items() <= objects["StatefulSet/ottla"]["spec"]["template"]["metadata"]["annotations"].items()
    objects = chart.render(prepare={"serviceAccount": {"existing": "default"}})
    assert objects["Job/ottla-prepare"]["spec"]["template"]["spec"]["serviceAccountName"] == "default"
    assert "ServiceAccount/ottla-prepare" not in objects


def stopping_a_broker_restarts_no_other(chart: Chart) -> None:
    objects = chart.render(stoppedBrokers=[0, 2])
    assert objects["ConfigMap/ottla"]["data"]["stopped-brokers"].splitlines() == ["0", "2"]
    assert objects["StatefulSet/ottla"] == chart.render()["StatefulSet/ottla"]
    chart.refuses("the highest id is 2", stoppedBrokers=[3])


def the_mirrors_secret_is_mounted_where_the_brokers_look(chart: Chart) -> None:
    mirroring, path = {"existingSecret": "sources"}, "/etc/ottla/secrets/mirrors"
    objects = chart.render(mirroring=mirroring)
    assert f"ottla.mirror.config.dir={path}" in objects["ConfigMap/ottla"]["data"]["server.properties"].splitlines()
    for name in ("StatefulSet/ottla", "Job/ottla-prepare"):
        pod = objects[name]["spec"]["template"]["spec"]
        assert {"name": "mirrors", "mountPath": path, "readOnly": True} in pod["containers"][0]["volumeMounts"]
        assert [one["secret"]["secretName"] for one in pod["volumes"] if one["name"] == "mirrors"] == ["sources"]
    assert "ottla.mirror" not in chart.render(mirroring=None)["ConfigMap/ottla"]["data"]["server.properties"]
    chart.refuses("which the chart derives", mirroring=mirroring, config={"ottla.mirror.config.dir": "/mnt"})


def the_console_gets_a_sticky_ingress_and_single_sign_on(chart: Chart) -> None:
    oauth = {"enabled": True, "jwksUrl": "https://id.ottla.test/keys", "issuer": "https://id.ottla.test", "audience": "kafka"}
    oidc = {"issuer": oauth["issuer"], "clientId": "console", "existingSecret": "sso", "scopes": ["a", "b"]}
    auth, console = {"enabled": True, "oauth": oauth}, {"enabled": True, "ingress": {"enabled": True, "host": "ui.ottla.test"}, "oidc": oidc}
    objects = chart.render(auth=auth, console=console)
    lines = set(objects["ConfigMap/ottla"]["data"]["server.properties"].splitlines())
    assert lines >= {
        "sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER", "sasl.oauthbearer.expected.audience=kafka", "ottla.console=on",
        "ottla.console.url=https://ui.ottla.test/", "ottla.console.oidc.scopes=a,b",
        "ottla.console.oidc.client.secret=${dir:/etc/ottla/secrets/oidc:client-secret}",
    }, lines
    volumes = objects["StatefulSet/ottla"]["spec"]["template"]["spec"]["volumes"]
    assert [one["secret"]["secretName"] for one in volumes if one["name"] == "oidc"] == ["sso"]
    ingress = objects["Ingress/ottla-console"]
    paths = [(one["path"], one["pathType"]) for one in ingress["spec"]["rules"][0]["http"]["paths"]]
    assert paths == [("/", "Exact"), ("/console", "Prefix")], "/metrics stays private"
    assert ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/affinity"] == "cookie"
    assert objects["Service/ottla-console"]["spec"]["sessionAffinity"] == "ClientIP"
    chart.refuses("need a cluster with users", console=console)
    chart.refuses("console.oidc.token=id", auth={"enabled": True}, console=console)
    chart.refuses("needs jwksUrl, issuer and audience", auth=auth | {"oauth": oauth | {"audience": ""}})
    chart.refuses("set auth.oauth", auth={"enabled": True}, config={"sasl.enabled.mechanisms": "OAUTHBEARER"})
    assert chart.render(auth={"enabled": True, "oauth": None}, console=None, config={"ottla.console": "on"}).keys() == objects.keys() - {
        "Service/ottla-console", "Ingress/ottla-console"}


def the_ingress_follows_the_prefix_of_the_url(chart: Chart) -> None:
    for url, prefix in (("https://ui.ottla.test/kafka/", "/kafka"), ("https://proxy.ottla.test/kafka/", "")):
        console = {"enabled": True, "url": url, "ingress": {"enabled": True, "host": "ui.ottla.test"}}
        (rule,) = chart.render(auth={"enabled": True}, console=console)["Ingress/ottla-console"]["spec"]["rules"]
        assert [one["path"] for one in rule["http"]["paths"]] == [f"{prefix}/", f"{prefix}/console"], rule


def the_rest_api_is_off_until_enabled(chart: Chart) -> None:
    assert "8082" not in json.dumps(chart.render()["Service/ottla"])
    assert "ottla.rest." not in chart.render(restApi=None)["ConfigMap/ottla"]["data"]["server.properties"]
    for has_tls, scheme in ((False, ""), (True, "https://")):
        objects = chart.render(restApi={"enabled": True}, tls={"enabled": has_tls})
        assert f"ottla.rest.listener={scheme}0.0.0.0:8082" in objects["ConfigMap/ottla"]["data"]["server.properties"].splitlines()
        assert {"name": "rest", "port": 8082, "targetPort": "rest"} in objects["Service/ottla"]["spec"]["ports"]
        assert {"name": "rest", "containerPort": 8082} in objects["StatefulSet/ottla"]["spec"]["template"]["spec"]["containers"][0]["ports"]


def incomplete_sign_on_and_unusable_files_are_refused(chart: Chart) -> None:
    chart.refuses("both issuer and clientId", auth={"enabled": True}, console={"enabled": True, "oidc": {"clientId": "console"}})
    files = {"kafka.yaml": "topics: []", "order.avsc": '"string"'}
    assert chart.render(apply={"files": files})["ConfigMap/ottla-apply"]["data"] == files
    chart.refuses("without directories", apply={"files": files | {"schemas/order.avsc": ""}})
    chart.refuses("save it as UTF-8", apply={"files": {"kafka.yaml": "t\0o\0"}})
    chart.refuses("ends with .yaml", apply={"files": {"kafka": "topics: []"}})


def values_of_older_charts_get_the_defaults(chart: Chart) -> None:
    """`helm upgrade --reuse-values` does not read the new values.yaml. A null removes a default in the same way."""
    older = chart.render(zones={"enabled": True, "spread": None}, external=EXTERNAL | {"trafficPolicy": None}, prepare=None, stoppedBrokers=None)
    assert older == chart.render(zones={"enabled": True}, external=EXTERNAL)


CHECKS = [
    the_console_gets_a_sticky_ingress_and_single_sign_on, the_ingress_follows_the_prefix_of_the_url,
    the_rest_api_is_off_until_enabled, incomplete_sign_on_and_unusable_files_are_refused,
    zone_spread_skips_tainted_nodes_and_can_be_relaxed, source_ranges_need_a_load_balancer, external_services_can_keep_client_addresses,
    node_ports_can_have_an_ipv6_address, large_numbers_are_exact_or_refused, the_job_has_its_own_identity,
    stopping_a_broker_restarts_no_other, the_mirrors_secret_is_mounted_where_the_brokers_look, values_of_older_charts_get_the_defaults,
]


def check_templates(chart: Path) -> None:
    failed = []
    for check in CHECKS:
        try:
            check(Chart(chart))
        except AssertionError:
            traceback.print_exc()
            failed.append(check.__name__)
    if failed:
        sys.exit(f"FAILED templates: {', '.join(failed)}")
    print("ok templates")
