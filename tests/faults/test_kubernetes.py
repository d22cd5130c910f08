"""Runs the pods of deploy/kubernetes on virtual hosts, where they bootstrap, join, move, lose a disk and leave."""

from __future__ import annotations

import http.client
import json
import re
import socket
import ssl
import urllib.error
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import Request

import pytest
import yaml

from tests.support.http_requests import urlopen
from tests.support.nodes.node_process import ROOT
from tests.support.nodes.pods import Pod
from tests.waiting import eventually

KUBERNETES = ROOT / "deploy" / "kubernetes"
NAMESPACE = "thaiyyal"


def document(path: str, kind: str) -> Any:
    """Return the only document of this kind in a manifest file."""
    [found] = [each for each in yaml.safe_load_all((KUBERNETES / path).read_text()) if each["kind"] == kind]
    return found


class Pods:
    """Emulates kubelet and DNS for the pods of one namespace."""

    def __init__(self, network: Any, directory: Path) -> None:
        self.network = network
        self.directory = directory
        self.secrets: dict[str, str] = {}
        self.hosts: dict[str, int] = {}  # The host of each pod.
        self.pods: dict[str, Pod] = {}

    def environment(self, container: Mapping[str, Any], name: str, address: str) -> dict[str, str]:
        fields = {"metadata.name": name, "metadata.namespace": NAMESPACE, "status.podIP": address}
        values: dict[str, str] = {}
        for entry in container["env"]:
            source = entry.get("valueFrom", {})
            if "fieldRef" in source:
                value = fields[source["fieldRef"]["fieldPath"]]
            elif "secretKeyRef" in source:
                value = self.secrets[source["secretKeyRef"]["name"]]
            elif "resourceFieldRef" in source:
                section, _, resource = source["resourceFieldRef"]["resource"].partition(".")
                value = container["resources"][section][resource]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], entry["value"])
            values[entry["name"]] = value
        return values

    def start(self, name: str, host: int, template: Mapping[str, Any], *, disk: str = "") -> Pod:
        """Start a container from a pod template on the given host. Its disk outlives the pod."""
        [container] = template["spec"]["containers"]
        pod = self.pods.get(disk or name)
        environment = self.environment(container, name, self.network.address(host))
        if pod is None:
            pod = Pod(name, self.directory / (disk or name), args=container["args"], env=environment)
        pod.env = environment
        self.pods[disk or name], self.hosts[name] = pod, host
        table = "127.0.0.1 localhost\n" + "".join(
            f"{self.network.address(at)} {each}.thaiyyal.{NAMESPACE}.svc.cluster.local thaiyyal\n"
            for each, at in self.hosts.items()
        )
        for each in self.pods.values():
            each.hosts.write_text(table)
        pod.start(self.network.entering(host))
        return pod

    def run(self, name: str, *command: str) -> str:
        """Run a command in a pod, like `kubectl exec`."""
        done = self.pods[name].run(self.network.entering(self.hosts[name]), *command)
        assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{self.pods[name].log()}"
        return done.stdout

    def get(self, name: str, path: str, headers: Mapping[str, str] | None = None) -> bytes:
        """Send a GET request to a pod's API. Raises HTTPError for an error status."""
        request = Request(
            f"https://{self.network.address(self.hosts[name])}:7410{path}", headers=headers or {}
        )
        with urlopen(request, context=ssl._create_unverified_context(), timeout=5) as answer:
            found: bytes = answer.read()
        return found

    def is_ready(self, name: str, template: Mapping[str, Any]) -> bool:
        """Run the readiness probe. Like kubelet, it does not verify certificates."""
        probe = template["spec"]["containers"][0]["readinessProbe"]["httpGet"]
        assert (probe["scheme"], probe["port"]) == ("HTTPS", "api")
        try:
            return bool(self.get(name, probe["path"]))
        except urllib.error.HTTPError:
            return False

    def wait_ready(self, *names: str, template: Mapping[str, Any]) -> None:
        for name in names:
            pod = self.pods[name]
            eventually(
                lambda name=name, pod=pod: not pod.runs or self.is_ready(name, template),
                what=f"{name} is ready",
            )
            assert pod.runs, pod.log()

    def scaled(self, name: str, token: str) -> int:
        """Return the metric that KEDA reads if the service name resolves to this pod. Only the cluster's CA
        is trusted.
        """
        [trigger] = document("workers/scaling.yaml", "ScaledObject")["spec"]["triggers"]
        url = urlsplit(trigger["metadata"]["url"])
        authority = self.pods["thaiyyal-0"].directory / "lib/thaiyyal/data/security/ca.crt"
        trusted = ssl.create_default_context(cafile=authority)
        connection = http.client.HTTPSConnection(url.hostname or "", url.port, timeout=5)
        plain = socket.create_connection((self.network.address(self.hosts[name]), url.port), timeout=5)
        connection.sock = trusted.wrap_socket(plain, server_hostname=url.hostname)
        try:
            connection.request("GET", url.path, headers={"Authorization": f"Bearer {token}"})
            found = json.loads(connection.getresponse().read())
        finally:
            connection.close()
        for step in trigger["metadata"]["valueLocation"].split("."):
            found = found[step]
        assert isinstance(found, int)
        return found

    def cluster(self) -> Any:
        """Return the response to `GET /v1/cluster`, using the local credential of the first pod."""
        access = self.pods["thaiyyal-0"].directory / "lib/thaiyyal/data/local-access.json"
        headers = {"Authorization": f"Bearer {json.loads(access.read_text())['token']}"}
        return json.loads(self.get("thaiyyal-0", "/v1/cluster", headers))

    def wait_voters(self, count: int) -> None:
        def formed() -> bool:
            view = self.cluster()
            return bool(view["voters"] == view["voters_live"] == count)

        eventually(formed, what=f"{count} voters are up")


@pytest.fixture
def pods(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pods]:
    monkeypatch.syspath_prepend(ROOT / "jepsen-style")
    from lab.network import LabRefused, network

    try:
        with network(6, seed=1) as hosts:
            pods = Pods(hosts, tmp_path)
            try:
                yield pods
            finally:
                for pod in pods.pods.values():
                    if pod.process is not None and pod.process.poll() is None:
                        pod.process.kill()
                        pod.process.wait()
    except LabRefused as error:
        pytest.skip(f"pods as processes are not possible here: {error}")


def test_pods_bootstrap_and_join_a_cluster_and_find_each_other_at_new_addresses(pods: Pods) -> None:
    steady = document("cluster/nodes.yaml", "StatefulSet")["spec"]["template"]
    [overlay] = yaml.safe_load((KUBERNETES / "first-node/kustomization.yaml").read_text())["patches"]
    patched = yaml.safe_load(overlay["patch"])["spec"]["template"]["spec"]["containers"][0]["env"]
    gone = {entry["name"] for entry in patched if entry["$patch"] == "delete"}
    [container] = steady["spec"]["containers"]
    alone = [entry for entry in container["env"] if entry["name"] not in gone]
    first = {"spec": {"containers": [{**container, "env": alone}]}}

    pods.start("thaiyyal-0", 1, first)
    pods.wait_ready("thaiyyal-0", template=steady)
    create = ("thaiyyal-node", "cluster", "tokens", "create", "--uses", "100000", "--ttl", "365d", "--quiet")
    pods.secrets["thaiyyal-join"] = pods.run("thaiyyal-0", *create).strip()

    names = [f"thaiyyal-{ordinal}" for ordinal in range(3)]
    for ordinal in (1, 2):
        pods.start(names[ordinal], ordinal + 1, steady)
    pods.wait_ready(*names, template=steady)
    pods.wait_voters(3)

    for name in names:  # All machines fail at once, and the pods restart on other hosts.
        assert pods.pods[name].stop() == 0
    pods.hosts.clear()
    for name, host in zip(names, (4, 5, 6), strict=True):
        pods.start(name, host, steady)
    pods.wait_ready(*names, template=steady)
    pods.wait_voters(3)

    pods.secrets["thaiyyal-join-worker"] = pods.run("thaiyyal-0", *create, "--role", "worker").strip()
    worker = document("workers/workers.yaml", "Deployment")["spec"]["template"]
    pods.start("thaiyyal-worker-x", 1, worker)
    pods.wait_ready("thaiyyal-worker-x", template=worker)
    [container] = worker["spec"]["containers"]
    leaving = pods.pods["thaiyyal-worker-x"]
    with leaving.hook(
        pods.network.entering(1), *container["lifecycle"]["preStop"]["exec"]["command"]
    ) as hook:
        assert leaving.wait() == 0
        assert hook.poll() is None, "kubelet sends SIGTERM as soon as the hook has ended, and tasks are lost"
    assert pods.cluster()["members_up"] == 3

    create = (
        "thaiyyal-node",
        "access",
        "tokens",
        "create",
        "keda",
        "--role",
        "viewer",
        "--everywhere",
        "--quiet",
    )
    token = pods.run("thaiyyal-0", *create).strip()
    assert pods.pods["thaiyyal-0"].stop() == 0
    for name in names[1:]:
        eventually(
            lambda name=name: pods.scaled(name, token) >= 0,
            what=f"{name} tells KEDA a number under the name of the service",
        )
