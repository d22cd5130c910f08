"""Tests uploading, processing and downloading large values, with bounded leader memory and with the loss of
a voter.
"""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import random
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest

from node.api.shared.payload_transfers import uploads_max
from tests.support.nodes import login
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually
from thaiyyal.client import Start
from thaiyyal.files import File

MIB = 1024 * 1024
OPTIONS = ("--slots", "1", "--load", "tests.process.payload_steps")
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("payloads"), voters=3, workers=0, options=OPTIONS) as formed:
        yield formed


def text_of(size: int, seed: int) -> str:
    """Return a random string of exactly `size` characters, in which no two chunks are equal."""
    chance = random.Random(seed)
    return chance.randbytes(size // 2 + 1).hex()[:size]


def put(node: NodeProcess, body: bytes, kind: str, query: str = "") -> dict[str, Any]:
    request = Request(
        f"{node.address}/v1/payloads{query}", data=body, method="PUT", headers={"Content-Type": kind}
    )
    with urlopen(request, timeout=120) as answer:
        assert answer.status == 201
        found: dict[str, Any] = json.load(answer)
        return found


def get(node: NodeProcess, name: str, query: str = "") -> bytes:
    with urlopen(f"{node.address}/v1/payloads/{name}{query}", timeout=120) as answer:
        data: bytes = answer.read()
        return data


def run(
    node: NodeProcess, steps: list[str], inputs: Any, wait_s: float = 60.0, **labels: str
) -> dict[str, Any]:
    """Run a chain of steps, the first of which gets the input `value`."""
    nodes = [{"id": "in", "type": "expression", "data": {"expression": "inputs.value"}}]
    nodes += [
        {"id": f"s{number}", "type": kind, "data": {}, "policy": {"labels": labels}}
        for number, kind in enumerate(steps)
    ]
    ids = [each["id"] for each in nodes]
    edges = [{"source": one, "target": other} for one, other in itertools.pairwise(ids)]
    workflow = {"language": 2, "nodes": nodes, "edges": edges}
    body = {"workflow": workflow, "inputs": inputs, "wait_s": wait_s}
    view: dict[str, Any] = node.request("POST", "/v1/executions", body, timeout_s=wait_s + 10)
    assert view["status"] == "completed", view
    return view


def rss_bytes(node: NodeProcess) -> int:
    for line in Path(f"/proc/{node.pid}/status").read_text().splitlines():
        if line.startswith("VmRSS"):
            return int(line.split()[1]) * 1024
    raise AssertionError("no VmRSS")


class Peak:
    """Tracks the peak RSS of a node inside a `with` block."""

    def __init__(self, node: NodeProcess) -> None:
        self.before = self.peak = rss_bytes(node)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, args=(node,))

    def _watch(self, node: NodeProcess) -> None:
        while not self._ended.wait(0.005):
            self.peak = max(self.peak, rss_bytes(node))

    def __enter__(self) -> Peak:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    @property
    def growth(self) -> int:
        return self.peak - self.before


def status(node: NodeProcess) -> dict[str, Any]:
    found: dict[str, Any] = node.request("GET", "/v1/status")["payloads"]
    return found


def test_values_of_some_hundred_kilobytes_pass_as_if_they_were_small(cluster: Cluster) -> None:
    text = text_of(300_000, 1)
    for node in cluster.alive():
        view = run(node, ["shift", "same"], {"value": text, "small": 1})
        assert view["final_output"] == text[1:] + text[:1]
    assert sum(status(node)["stored_total"] for node in cluster.alive()) == 2  # the text, and the shifted one


def test_a_loop_iterates_over_large_values_and_nested_loops_can_read_them(cluster: Cluster) -> None:
    workflow: dict[str, Any] = {
        "nodes": [
            {"id": "each", "type": "for_each", "data": {"items": "{{ inputs.texts }}"}},
            {"id": "half", "type": "for_each", "data": {"items": "{{ [0, 1] }}"}},
            {"id": "size", "type": "expression", "data": {"expression": "[item, length(loop.outer.item)]"}},
        ],
        "edges": [
            {"source": "each", "sourceHandle": "item", "target": "half"},
            {"source": "half", "sourceHandle": "item", "target": "size"},
        ],
    }
    sizes = [2 * MIB, 40_000, 3]
    body = {
        "workflow": {"language": 2, **workflow},
        "inputs": {"texts": [text_of(size, size) for size in sizes]},
        "wait_s": 60,
    }
    view = cluster.leader().request("POST", "/v1/executions", body, timeout_s=70)
    assert view["status"] == "completed", view
    found = [half["results"] for half in view["node_results"]["each"]["results"]]
    assert found == [[[0, size], [1, size]] for size in sizes]


def test_a_big_value_passes_through_a_signal_and_another_workflow(cluster: Cluster) -> None:
    one, two, _ = cluster.alive()
    text = text_of(1_000_000, 50)
    name = put(one, text.encode(), "text/plain")["payload"]
    child = {
        "language": 2,
        "nodes": [
            {"id": "take", "type": "expression", "data": {"expression": "inputs.value"}},
            {"id": "turn", "type": "shift", "data": {}},
        ],
        "edges": [{"source": "take", "target": "turn"}],
    }
    one.request("POST", "/v1/workflows", {"id": "turner", "workflow": child})
    given = {"workflow_id": "turner", "inputs": {"value": "{{ inputs.value }}"}}
    workflow = {
        "language": 2,
        "nodes": [
            {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
            {"id": "call", "type": "sub_workflow", "data": given},
        ],
        "edges": [{"source": "wait", "target": "call"}],
    }
    start = {"workflow": workflow, "inputs": {"value": {"$payload": name}}}
    execution = two.request("POST", "/v1/executions", start)
    one.request("POST", f"/v1/executions/{execution['id']}/signals/go", {"payload": {"$payload": name}})
    view = one.request("GET", f"/v1/executions/{execution['id']}?wait_s=60", timeout_s=70)
    assert view["status"] == "completed", view
    assert view["node_results"]["wait"]["payload"] == text, view["node_results"]["wait"].keys()
    assert text[1:] + text[:1] in json.dumps(view["final_output"])


def test_the_client_uploads_large_files_separately_wherever_it_sends_values(cluster: Cluster) -> None:
    size = {"id": "size", "type": "expression", "data": {"expression": "size(inputs.file)"}}
    sizes = {"id": "sizes", "type": "expression", "data": {"expression": "inputs.files.map(f => size(f))"}}
    wait = {"id": "wait", "type": "wait_signal", "data": {"name": "go"}}
    fails = {
        "id": "wait",
        "type": "expression",
        "data": {"expression": "parseDate('never')"},
        "policy": {"on_exhausted": "dead_letter"},
    }
    big, small = (
        File(b"\x89" * 12_000_000, "image/png", "a.png"),
        [File(bytes([n]) * 900_000) for n in range(12)],
    )
    before = sum(status(node)["stored_total"] for node in cluster.alive())
    with cluster.client() as client:
        starts = [Start({"language": 2, "nodes": [size]}, inputs={"file": big}) for _ in range(3)]
        starts.append(Start({"language": 2, "nodes": [sizes]}, inputs={"files": small}))
        *one, many = client.batch(starts, wait_s=60)
        assert [execution.final_output for execution in one] == [12_000_000] * 3
        assert not isinstance(many, Exception), many
        assert many.final_output == [900_000] * 12
        mixed = {"file": small[0], "text": "é" * 40_000, "more": small[1:3]}
        view = client.start({"language": 2, "nodes": [size]}, inputs={"file": big, "x": mixed}, wait_s=60)
        assert (view.status, view.final_output) == ("completed", 12_000_000)
        same = {"id": "same", "type": "expression", "data": {"expression": "inputs.x"}}
        view = client.start({"language": 2, "nodes": [same]}, inputs={"x": mixed}, wait_s=60)
        assert client.fetch(view.final_output) == mixed
        long = "x" * 12_000_000
        view = client.start({"language": 2, "nodes": [same]}, inputs={"x": long}, wait_s=60)
        assert client.fetch(view.final_output) == long
        stored = sum(status(node)["stored_total"] for node in cluster.alive()) - before
        assert stored <= 4 + len(small), "the file of three starts is sent once"

        again = client.fork(one[0].id, "size", inputs={"file": big + b"!"})
        assert client.wait(again.id, timeout_s=60).final_output == 12_000_001
        waiting = client.start({"language": 2, "nodes": [wait]})
        eventually(
            lambda: (client.get(waiting.id, steps=True).steps or [None])[0].waits_for,  # type: ignore[union-attr]
            what="a step that waits",
        )
        client.skip(waiting.id, "wait", big)
        assert client.fetch(client.wait(waiting.id, timeout_s=60).final_output) == big
        dead = client.start({"language": 2, "nodes": [fails]})
        eventually(lambda: client.dead_letters.list(execution=dead.id)[0], what="a dead letter")
        [letter] = client.dead_letters.list(execution=dead.id)[0]
        client.dead_letters.resolve(letter.id, big)
        assert client.fetch(client.wait(dead.id, timeout_s=60).final_output) == big


def test_a_fork_takes_other_big_inputs_and_keeps_big_results(cluster: Cluster) -> None:
    one, two, _ = cluster.alive()
    first, second = text_of(500_000, 60), text_of(500_000, 61)
    origin = run(one, ["shift", "shift"], {"value": first})
    name = put(two, second.encode(), "text/plain")["payload"]
    body: dict[str, Any] = {"from_step": "in", "inputs": {"value": {"$payload": name}}}
    forked = two.request("POST", f"/v1/executions/{origin['id']}/fork", body)
    view = two.request("GET", f"/v1/executions/{forked['id']}?wait_s=30", timeout_s=40)
    assert view["final_output"] == second[2:] + second[:2]
    body = {"from_step": "s1", "results": {"s0": second}}
    forked = one.request("POST", f"/v1/executions/{origin['id']}/fork", body)
    view = one.request("GET", f"/v1/executions/{forked['id']}?wait_s=30", timeout_s=40)
    assert view["final_output"] == second[1:] + second[:1]
    assert view["node_results"]["in"] == first


def test_a_value_of_any_type_is_stored_and_given_back(cluster: Cluster) -> None:
    one, two, _ = cluster.alive()
    for value in ("short", "ü" * 100_000, [1, 2.5, None, {"a": [True]}], {"big": ["x" * 1000] * 500}, 7):
        name = put(one, json.dumps(value).encode(), "application/json")["payload"]
        assert json.loads(get(two, name)) == value
    name = put(one, b"Zeile\n" * 50_000, "text/plain")["payload"]
    assert get(two, name, "?format=text") == b"Zeile\n" * 50_000
    assert json.loads(get(two, name)) == "Zeile\n" * 50_000


def test_a_file_is_stored_as_it_is_and_given_back(cluster: Cluster) -> None:
    one, two, _ = cluster.alive()
    data = random.Random(5).randbytes(3 * MIB + 5)
    for content in (data, b"", b"\x89"):
        name = put(one, content, "image/png", "?name=K%C3%A4se.png")["payload"]
        with urlopen(f"{two.address}/v1/payloads/{name}?format=bytes", timeout=60) as answer:
            assert answer.read() == content
            assert answer.headers["Content-Type"] == "image/png"
            assert answer.headers["Content-Disposition"] == "attachment; filename*=UTF-8''K%C3%A4se.png"
        shown = json.loads(get(two, name))
        assert (base64.b64decode(shown["$bytes"]), shown["type"], shown["name"]) == (
            content,
            "image/png",
            "Käse.png",
        )
    name = put(one, b'{"a": 1}', "application/json", "?format=bytes")["payload"]
    view = run(two, [], {"value": {"$payload": name}})
    assert view["final_output"] == {"$bytes": "eyJhIjogMX0=", "type": "application/json"}
    number = put(one, b"5", "application/json")["payload"]
    assert refusal(two, "GET", f"/v1/payloads/{number}?format=bytes") == (400, "invalid_query")


def test_payload_metadata_is_available_without_a_download(cluster: Cluster) -> None:
    one, two, _ = cluster.alive()
    values = [
        (b"\x89PNG" * 100_000, "image/png", "?name=a.png", "attachment; filename*=UTF-8''a.png"),
        (b"Zeile\n" * 100_000, "text/plain", "", None),
        (b"[1, 2]", "application/json", "", None),
    ]
    for content, kind, query, way in values:
        name = put(one, content, kind, query)["payload"]
        for method, body in (("HEAD", b""), ("GET", content)):
            asked = Request(f"{two.address}/v1/payloads/{name}?format=plain", method=method)
            with urlopen(asked, timeout=60) as answer:
                assert answer.read().replace(b"[1,2]", b"[1, 2]") == body
                assert answer.headers["Content-Type"].partition(";")[0] == kind
                assert answer.headers["Content-Disposition"] == way


def refusal(
    node: NodeProcess, method: str, path: str, body: bytes | None = None, **headers: str
) -> tuple[int, str]:
    """Send a request that must fail, and return its status and error code."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    request = Request(f"{node.address}{path}", data=body, method=method, headers=named)
    with pytest.raises(HTTPError) as caught:
        urlopen(request, timeout=10)
    with caught.value as answer:
        problem = json.load(answer)
        return caught.value.code, problem["code"]


def test_what_cannot_be_stored_is_refused_with_a_reason(cluster: Cluster) -> None:
    (node, *_) = cluster.alive()
    path, kind = "/v1/payloads", "application/json"
    assert refusal(node, "PUT", path, b"{", Content_Type=kind) == (400, "not_json")
    assert refusal(node, "PUT", path, b'"' + b"x" * 300_000, Content_Type=kind) == (400, "not_json")
    assert refusal(node, "PUT", path, b"\xff\xff", Content_Type="text/plain") == (400, "invalid_value")
    assert refusal(node, "PUT", path, b"x", Content_Type="multipart/form-data; boundary=a") == (
        415,
        "unsupported_media_type",
    )
    assert refusal(node, "PUT", path, Content_Length=str(65 * MIB)) == (413, "too_large")
    assert refusal(node, "GET", f"{path}/{'0' * 64}") == (404, "not_found")
    assert refusal(node, "GET", f"{path}/nothing") == (404, "not_found")
    steps = [{"id": "a", "type": "number", "data": {"value": 1}}]
    start = {
        "workflow": {"language": 2, "nodes": steps, "edges": []},
        "inputs": {"value": {"$payload": "0" * 64}},
    }
    body = json.dumps(start).encode()
    assert refusal(node, "POST", "/v1/executions", body) == (422, "payload_unknown")


def test_clients_that_send_or_read_slowly_hold_up_no_other(cluster: Cluster) -> None:
    node, *_ = cluster.alive()
    place = urlsplit(node.address)
    name = put(node, json.dumps(["x" * 1000] * 20_000).encode(), "application/json")["payload"]
    headers = {"Host": "x", "Content-Type": "application/json", "Content-Length": "9"}
    lines = [f"{key}: {value}\r\n" for key, value in (headers | login.headers(node.address)).items()]
    begun = f"PUT /v1/payloads HTTP/1.1\r\n{''.join(lines)}\r\n[".encode()

    def status_of_an_upload() -> int:
        try:
            put(node, b"[1]", "application/json")
        except HTTPError as error:
            error.close()
            return error.code
        return 201

    with contextlib.ExitStack() as slow:

        def begin_upload() -> None:
            slow.enter_context(socket.create_connection((place.hostname, place.port))).sendall(begun)

        for _ in range(10):
            begin_upload()
            slow.enter_context(urlopen(f"{node.address}/v1/payloads/{name}", timeout=20))
        assert status_of_an_upload() == 201
        assert len(get(node, name)) > 20_000_000
        for _ in range(uploads_max - 10):
            begin_upload()
        eventually(lambda: status_of_an_upload() == 429, what="no more uploads")
    eventually(lambda: status_of_an_upload() == 201, timeout_s=20, what="the places are free again")


class Tenant:
    """A caller with a token for one tenant."""

    def __init__(self, node: NodeProcess, name: str) -> None:
        token = node.request("POST", "/v1/access/tokens", {"name": "t", "role": "author", "tenant": name})
        self._headers = {"Authorization": f"Bearer {token['text']}", "Content-Type": "application/json"}

    def ask(self, node: NodeProcess, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Return the status and either the response body or the error code and detail."""
        data = None if body is None else json.dumps(body).encode()
        try:
            with urlopen(Request(node.address + path, data, self._headers, method=method)) as answer:
                return answer.status, json.load(answer)
        except HTTPError as error:
            with error:
                problem = json.load(error)
            return error.code, f"{problem['code']}: {problem['detail']}"


def test_a_tenant_reaches_no_payload_of_another_by_any_route_of_any_node(cluster: Cluster) -> None:
    one = cluster.alive()[0]
    acme, umbrella = Tenant(one, "acme"), Tenant(one, "umbrella")
    text = text_of(100_000, 50)
    _, theirs = acme.ask(one, "PUT", "/v1/payloads?keep_s=80000", text)
    steps = [{"id": "go", "type": "wait_signal", "data": {"name": "go"}}]
    workflow = {"language": 2, "nodes": steps, "edges": []}
    _, waiting = umbrella.ask(one, "POST", "/v1/executions", {"workflow": workflow})
    path = f"/v1/executions/{waiting['id']}"
    for node in cluster.alive():
        told = []
        for name in (theirs["payload"], "0" * 64):
            value = {"$payload": name}
            answers = [
                umbrella.ask(node, "GET", f"/v1/payloads/{name}"),
                umbrella.ask(node, "POST", "/v1/executions", {"workflow": workflow, "inputs": value}),
                umbrella.ask(node, "POST", "/v1/executions", {"workflow": workflow, "inputs": {"a": value}}),
                umbrella.ask(node, "POST", f"{path}/signals/go", {"payload": value}),
                umbrella.ask(node, "POST", f"{path}/steps/go/skip", {"value": value}),
                umbrella.ask(node, "POST", f"{path}/fork", {"from_step": "go", "inputs": {"a": value}}),
            ]
            assert [status for status, _ in answers] == [404, 422, 422, 422, 422, 422], answers
            told.append([text.replace(name, "NAME") for _, text in answers])
        assert told[0] == told[1], "it tells that the payload exists"
        _, own = umbrella.ask(node, "PUT", "/v1/payloads?keep_s=60", text)
        assert own["payload"] != theirs["payload"]
        assert own["kept_until"] < theirs["kept_until"]
        assert acme.ask(node, "GET", f"/v1/payloads/{theirs['payload']}") == (200, text)


def test_50_mb_pass_from_upload_through_steps_to_download_without_leader_buffering(
    cluster: Cluster,
) -> None:
    leader = cluster.leader()
    via = next(node for node in cluster.alive() if node is not leader)
    run(leader, ["shift", "measure"], {"value": text_of(200_000, 2)})  # Warm up lazy imports.
    text = text_of(50_000_000, 3)
    for node in (via, leader):  # uploaded through another node, and through the leader itself
        with Peak(leader) as peak:
            name = put(node, text.encode(), "text/plain")["payload"]
            view = run(node, ["shift", "shift", "measure"], {"value": {"$payload": name}})
            assert view["final_output"]["length"] == 50_000_000
            assert view["final_output"]["ends"] == (text[2:] + text[:2])[-8:]
            result = view["node_results"]["s1"]
            assert result["bytes"] == 50_000_005
            assert get(node, result["$payload"], "?format=text").decode() == text[2:] + text[:2]
        print(f"leader RSS before {peak.before / MIB:.1f} MiB, growth {peak.growth / MIB:.1f} MiB")
        assert peak.growth < 32 * MIB, f"{peak.growth / MIB:.1f} MiB"
        text = text_of(50_000_000, 4)


def test_a_voter_that_is_killed_in_the_middle_loses_nothing_and_catches_up(cluster: Cluster) -> None:
    leader = cluster.leader()
    victim = next(node for node in cluster.alive() if node is not leader)
    others = [node for node in cluster.alive() if node is not victim]
    names: list[tuple[str, str]] = []
    failures: list[BaseException] = []

    def upload() -> None:
        try:
            for seed in range(10, 16):
                text = text_of(8_000_000, seed)
                names.append((put(others[seed % 2], text.encode(), "text/plain")["payload"], text))
        except BaseException as error:
            failures.append(error)

    thread = threading.Thread(target=upload)
    thread.start()
    eventually(lambda: len(names) >= 2, what="two uploads")
    victim.kill()
    thread.join()
    assert not failures
    assert len(names) == 6
    for name, text in names:
        for node in others:
            assert get(node, name, "?format=text").decode() == text
    victim.start()
    eventually(
        lambda: status(victim)["missing"] == 0 and status(victim)["payloads"] == status(leader)["payloads"],
        what="the voter that was killed has everything",
    )
    others[1 if others[0] is leader else 0].kill()  # The quorum now needs the restarted voter.
    survivors = cluster.alive()
    for name, text in names:
        assert get(victim, name, "?format=text").decode() == text
    assert victim in survivors
    for node in others:
        if node not in survivors:
            node.start()
    cluster.wait_formed(voters=3, up=3)


def test_the_leader_is_killed_while_a_big_value_passes_through_steps(cluster: Cluster) -> None:
    leader = cluster.leader()
    via = next(node for node in cluster.alive() if node is not leader)
    text = text_of(20_000_000, 30)
    name = put(via, text.encode(), "text/plain")["payload"]
    views: list[dict[str, Any]] = []
    steps = ["shift"] * 6 + ["measure"]
    running = threading.Thread(
        target=lambda: views.append(run(via, steps, {"value": {"$payload": name}}, 120.0))
    )
    before = status(via)["payloads"]
    running.start()
    eventually(lambda: status(via)["payloads"] >= before + 2, what="two steps have ended")
    leader.kill()
    running.join()
    [view] = views
    assert view["final_output"]["length"] == 20_000_000
    assert view["final_output"]["ends"] == (text[6:] + text[:6])[-8:]
    leader.start()
    cluster.wait_formed(voters=3, up=3)


def test_a_worker_without_a_replica_fetches_task_inputs_and_stores_results(
    cluster: Cluster,
) -> None:
    worker = cluster.add("w0", options=("--labels", "place=far"))
    via = cluster.alive()[0]
    text = text_of(20_000_000, 40)
    name = put(via, text.encode(), "text/plain")["payload"]
    view = run(via, ["shift", "measure"], {"value": {"$payload": name}}, place="far")
    assert view["final_output"]["node"] == worker.pid
    assert view["final_output"]["ends"] == (text[1:] + text[:1])[-8:]
    shifted = view["node_results"]["s0"]["$payload"]
    assert get(worker, shifted, "?format=text").decode() == text[1:] + text[:1]
    assert status(worker)["fetched_bytes_total"] > 2 * 20_000_000


def test_orphans_are_collected_on_every_voter(cluster: Cluster) -> None:
    (node, *_) = cluster.alive()
    before = {each.pid: status(each)["objects"] for each in cluster.alive()}
    name = put(node, text_of(3_000_000, 20).encode(), "text/plain", "?keep_s=3")["payload"]
    assert len(get(node, name, "?format=text")) == 3_000_000

    def gone() -> bool:
        return all(status(each)["objects"] <= before[each.pid] for each in cluster.alive())

    eventually(gone, what="its objects are gone from every disk")
    assert refusal(node, "GET", f"/v1/payloads/{name}") == (404, "not_found")
