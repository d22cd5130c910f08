"""Tests `--encrypt-payloads` and secrets on three nodes: values round-trip, and their plaintext is stored nowhere."""

from __future__ import annotations

import fcntl
import json
import os
import random
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given, settings

from node.identity.master_keys import new_key_text
from node.values.secret_forms import iter_encoded_forms
from tests.property.language.test_value_round_trip import json_values, nested
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import File, SyncClient

pytestmark = pytest.mark.timeout(300)

MARKER = "xyzzy-mörker-73915"
SECRET = "s3cret/tökén+41178"
BIG = MARKER + "." * 100_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    key = tmp_path_factory.mktemp("keys") / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    options = (
        "--slots",
        "1",
        "--load",
        "tests.process.language_v2_steps",
        "--allow-http",
        "--allow-localhost",
    )
    encryption_options = ("--encrypt-payloads", "--master-key-file", str(key))
    directory = tmp_path_factory.mktemp("sealing")
    with running_cluster(directory, voters=3, workers=0, options=(*options, *encryption_options)) as formed:
        yield formed


def follower(cluster: Cluster) -> NodeProcess:
    """Return a follower to send requests to, because the leader must see no plaintext."""
    leader = cluster.leader()
    return next(node for node in cluster.alive() if node is not leader)


def run(node: NodeProcess, workflow: dict[str, Any], inputs: Any = None, **more: Any) -> dict[str, Any]:
    body = {
        "workflow": {"language": 2, "edges": [], **workflow},
        "inputs": inputs or {},
        "wait_s": 60,
        **more,
    }
    view: dict[str, Any] = node.request("POST", "/v1/executions", body, timeout_s=70)
    return view


def step(id: str, kind: str, policy: Any = None, **data: Any) -> dict[str, Any]:
    return {"id": id, "type": kind, "data": data} | ({"policy": policy} if policy else {})


def edge(source: str, target: str, port: str | None = None) -> dict[str, Any]:
    return {"source": source, "target": target} | ({"sourceHandle": port} if port else {})


EVERYTHING: dict[str, Any] = {
    "inputs": {
        "who": {"type": "string", "required": True},
        "big": {"type": "string"},
        "n": {"type": "number"},
    },
    "nodes": [
        step("hello", "set", values={"text": "hello {{ inputs.who }}", "big": "{{ inputs.big }}"}),
        step("signal", "wait_signal", name="go"),
        step("each", "for_each", items="{{ [inputs.who, 2] }}"),
        step("body", "expression", expression='text(item) + "!"'),
        step("keep", "cache", cache_op="set", cache_key="{{ inputs.who }}"),
        step("wrong", "always_fails", message="it said {{ inputs.who }}"),
        step("caught", "expression", expression="input.error.message"),
        step(
            "all",
            "set",
            values={
                "text": "{{ node.hello.text }}",
                "signal": "{{ node.signal }}",
                "each": "{{ node.each }}",
                "caught": "{{ node.caught }}",
                "big": "{{ length(node.hello.big) }}",
            },
        ),
    ],
    "edges": [
        edge("hello", "signal"),
        edge("signal", "each"),
        edge("each", "body", "item"),
        edge("each", "keep"),
        edge("keep", "wrong"),
        edge("wrong", "caught", "error"),
        edge("caught", "all"),
    ],
}


def test_plaintext_is_in_no_file_no_log_and_not_in_the_leader_memory(cluster: Cluster) -> None:
    node = follower(cluster)
    inputs = {"who": MARKER, "big": BIG, "n": 1}
    body = {"workflow": {"language": 2, **EVERYTHING}, "inputs": inputs, "idempotency_key": "once"}
    started = node.request("POST", "/v1/executions", body)
    path = f"/v1/executions/{started['id']}"
    node.request("POST", f"{path}/signals/go", {"payload": {"said": MARKER}})
    view = node.request("GET", f"{path}?wait_s=60&steps=1", timeout_s=70)
    assert view["status"] == "completed", view
    final = view["final_output"]
    assert node.request("GET", f"{path}/definition")["inputs"]["who"] == MARKER
    assert final["text"] == f"hello {MARKER}"
    assert MARKER in json.dumps(final["signal"], ensure_ascii=False)
    assert f"{MARKER}!" in json.dumps(final["each"], ensure_ascii=False)
    assert final["caught"] == f"it said {MARKER}"
    assert final["big"] == len(BIG)
    again = node.request("POST", "/v1/executions", body)
    assert again["id"] == started["id"], "a repetition is known, though it is sealed otherwise"

    failed = run(node, {"nodes": [step("a", "fail", message="no {{ inputs.who }}", code="mine")]}, inputs)
    assert failed["error"]["message"] == f"no {MARKER}"
    loop = {
        "nodes": [
            step("each", "for_each", items="{{ [inputs.who] }}"),
            step("a", "always_fails", message="{{ item }}"),
        ],
        "edges": [edge("each", "a", "item")],
    }
    item = run(node, loop, inputs)["error"]
    assert (item["place"], item["item"]) == ("a[0]", json.dumps(MARKER, ensure_ascii=False))
    history = node.request("GET", f"/v1/executions/{failed['id']}/history")
    assert MARKER in json.dumps(history, ensure_ascii=False)
    assert MARKER in json.dumps(node.request("GET", "/v1/executions"), ensure_ascii=False)

    waiting = step("a", "always_fails", {"on_exhausted": "dead_letter"}, message="{{ inputs.who }}")
    node.request(
        "POST", "/v1/executions", {"workflow": {"language": 2, "nodes": [waiting]}, "inputs": inputs}
    )
    letters = eventually(
        lambda: node.request("GET", "/v1/dead-letters")["dead_letters"], what="a dead letter"
    )
    assert letters[0]["error"]["message"] == MARKER

    upload = node.request("PUT", "/v1/payloads", [BIG])["payload"]
    assert node.request("GET", f"/v1/payloads/{upload}") == [BIG]
    echo = {"nodes": [step("a", "expression", expression="length(inputs.up[0])")]}
    assert run(node, echo, {"up": {"$payload": upload}})["final_output"] == len(BIG)
    node.request("PUT", "/v1/kv/cursor", {"value": MARKER})
    assert node.request("GET", "/v1/kv/cursor")["value"] == MARKER
    talks = run(
        node,
        {"nodes": [step("a", "log", message="{{ inputs.who }}", fields={"f": "{{ inputs.who }}"})]},
        inputs,
    )
    lines = eventually(
        lambda: node.request("GET", f"/v1/executions/{talks['id']}/logs")["lines"], what="its line"
    )
    assert lines[0]["text"] == MARKER
    assert MARKER in str(lines[0]["fields"])

    leader = cluster.leader()
    if os.geteuid() == 0:
        assert found_in_memory(leader.pid, MARKER) == []
        assert found_in_memory(node.pid, MARKER), "the node that was asked did read it: the search works"
    else:  # Only root can read the memory of a node that has a master key.
        with pytest.raises(PermissionError):
            found_in_memory(leader.pid, MARKER)
    assert found_in_files(cluster.directory, MARKER) == []
    for each in cluster.alive():  # Stopping flushes the state that lags the log.
        each.stop()
    assert found_in_files(cluster.directory, MARKER) == []
    for each in cluster.nodes.values():
        each.launch()
    eventually(lambda: cluster.leader(), what="a leader again")
    later = eventually(lambda: node.request("GET", path), what="the execution again")
    assert later["final_output"] == final


def test_nested_loops_read_their_items_and_resume_where_they_failed(cluster: Cluster) -> None:
    workflow: dict[str, Any] = {
        "nodes": [
            step("each", "for_each", items="{{ inputs.texts }}"),
            step("half", "for_each", items="{{ [0, 1] }}"),
            step("size", "expression", expression="[item, length(loop.outer.item)]"),
            step("after", "fail", message="for now"),
        ],
        "edges": [edge("each", "half", "item"), edge("half", "size", "item"), edge("each", "after", "done")],
    }
    node = follower(cluster)
    view = run(node, workflow, {"texts": [BIG, MARKER]})
    assert view["error"]["message"] == "for now"
    again = node.request("POST", f"/v1/executions/{view['id']}/retry", {})
    assert again["id"] == view["id"]
    view = node.request("GET", f"/v1/executions/{view['id']}?wait_s=60", timeout_s=70)
    found = [half["results"] for half in view["node_results"]["each"]["results"]]
    assert found == [[[0, len(text)], [1, len(text)]] for text in (BIG, MARKER)]


def test_output_that_bypasses_the_runner_is_withheld(cluster: Cluster) -> None:
    node = follower(cluster)
    said = "plain-words-48213"
    talks = run(node, {"nodes": [step("a", "writes_below", text="{{ inputs.who }}")]}, {"who": said})
    assert talks["status"] == "completed", talks
    lines = eventually(
        lambda: node.request("GET", f"/v1/executions/{talks['id']}/logs")["lines"], what="its line"
    )
    assert lines[0]["text"] == transcribed()
    assert found_in_files(cluster.directory, said) == []


_SEARCH_FILES = """
import contextlib, json, os, sys
forms, found = [form.encode() for form in json.load(sys.stdin)], []
for folder, _, names in os.walk(sys.argv[1]):
    for path in [os.path.join(folder, name) for name in names]:
        if os.path.isfile(path) and not os.path.islink(path):
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                data = file.read()
                found += [f"{path}: {form!r}" for form in forms if form in data]
json.dump(found, sys.stdout)
"""


def test_searching_files_keeps_the_locks_of_this_process(tmp_path: Path) -> None:
    path = tmp_path / "locked"
    path.write_text(MARKER)
    take_lock = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'a'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
    with path.open("a") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        assert found_in_files(tmp_path, MARKER)
        other = subprocess.run(
            [sys.executable, "-S", "-c", take_lock, path], capture_output=True, check=False
        )
    assert b"BlockingIOError" in other.stderr


def found_in_files(directory: Path, text: str) -> list[str]:
    """Return the files below the directory that contain the text, or one of its encoded forms.

    A child process reads the files. Closing a file drops all POSIX locks that the process holds on it, so reading here
    would drop the SQLite locks of an embedded node.
    """
    command = [sys.executable, "-I", "-S", "-c", _SEARCH_FILES, str(directory)]
    forms = json.dumps(list(iter_encoded_forms(text))).encode()
    return json.loads(subprocess.run(command, input=forms, stdout=subprocess.PIPE, check=True).stdout)


def found_in_memory(pid: int, text: str) -> list[str]:
    """Return the places in a process's writable memory that contain the text, or one of its encoded forms."""
    forms = [form.encode() for form in iter_encoded_forms(text)]
    found = []
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            place, rights, *_ = line.split()
            if "r" not in rights or "w" not in rights:
                continue
            begin, end = (int(part, 16) for part in place.split("-"))
            memory.seek(begin)
            try:
                data = memory.read(end - begin)
            except OSError:
                continue
            found += [f"{place}: {form!r}" for form in forms if form in data]
    return found


def test_concurrency_keys_are_computed_before_encryption(cluster: Cluster) -> None:
    """Each account is limited to one execution at a time, whether a client or another workflow starts it."""
    node = follower(cluster)
    held = {"concurrency": {"key": "inputs.account", "max": 1, "on_full": "reject"}}
    workflow = {
        "language": 2,
        "inputs": {"account": {"type": "string", "default": MARKER}},
        "nodes": [step("held", "wait_signal", held, name="go")],
        "edges": [],
    }
    node.request("POST", "/v1/workflows", {"id": "held", "workflow": workflow})
    first = node.request("POST", "/v1/executions", {"workflow_id": "held", "inputs": {"account": MARKER}})
    why = eventually(
        lambda: node.request("GET", f"/v1/executions/{first['id']}/why")["reasons"], what="its wait"
    )
    assert why[0]["step"] == "held"
    by_default = node.request("POST", "/v1/executions", {"workflow_id": "held", "wait_s": 30}, timeout_s=40)
    assert by_default["error"]["code"] == "limit_exceeded"
    assert MARKER not in by_default["error"]["message"]
    child = step("child", "sub_workflow", workflow_id="held", inputs={"account": "{{ inputs.of }}"})
    of_same = run(node, {"nodes": [child]}, {"of": MARKER})
    assert "concurrency.max" in of_same["error"]["message"]
    other = node.request("POST", "/v1/executions", {"workflow_id": "held", "inputs": {"account": "another"}})
    fork = f"/v1/executions/{first['id']}/fork"
    for more in ({}, {"inputs": {"account": MARKER}}):
        of_same = node.request("POST", fork, {"from_step": "held", **more})
        ended = node.request("GET", f"/v1/executions/{of_same['id']}?wait_s=30", timeout_s=40)
        assert ended["error"]["code"] == "limit_exceeded"
    forks = [
        node.request("POST", fork, {"from_step": "held", "inputs": {"account": account}, "key": account})
        for account in ("a third", "a fourth", "a fourth")
    ]
    assert forks.pop()["id"] == forks[-1]["id"], "a repetition is known, though it is sealed otherwise"
    for started in (first, other, *forks):
        node.request("POST", f"/v1/executions/{started['id']}/signals/go", {"payload": 1})
        ended = node.request("GET", f"/v1/executions/{started['id']}?wait_s=30", timeout_s=40)
        assert ended["status"] == "completed"


def test_schedule_inputs_are_encrypted_and_the_failure_handler_can_read_them(cluster: Cluster) -> None:
    node, said = follower(cluster), "plover-ünique-60442"
    failing = {"language": 2, "nodes": [step("a", "fail", message="no {{ inputs.who }}")], "edges": []}
    told = {"language": 2, "nodes": [step("a", "set", values={"reason": "{{ inputs.reason }}"})], "edges": []}
    node.request("POST", "/v1/workflows", {"id": "failing", "workflow": failing})
    node.request("POST", "/v1/workflows", {"id": "told", "workflow": told})
    body = {
        "workflow": "failing",
        "when": {"hook": True},
        "inputs": {"who": said, "sent": "{{ schedule.event.body }}"},
        "concurrency": {"max": 1, "key": "inputs.who", "on_full": "queue"},
        "tell": "told",
    }
    view = node.request("PUT", "/v1/schedules/s", body)
    key = view["address"].rpartition("/")[2]
    assert view["definition"]["inputs"]["who"] == said
    node.request("POST", view["address"], {"said": f"{said} by hook"})
    timed = {**body, "when": {"cron": "0 0 1 1 *"}, "inputs": {"who": said}}
    node.request("PUT", "/v1/schedules/timed", timed)
    node.request("POST", "/v1/schedules/timed/run")

    def ended() -> Any:
        found = node.request("GET", "/v1/executions?workflow=told")["executions"]
        return found if len(found) == 2 and all(each["finished_at"] for each in found) else []

    for each in eventually(ended, what="somebody is told"):
        output = node.request("GET", f"/v1/executions/{each['id']}")["final_output"]
        assert output["reason"] == f"no {said}"
    assert found_in_files(cluster.directory, said) == []
    assert found_in_files(cluster.directory, key) == []


class Echo(BaseHTTPRequestHandler):
    """Responds with the headers and body of the request."""

    seen: list[dict[str, str]] = []

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        headers = {name.lower(): value for name, value in self.headers.items()}
        Echo.seen.append(headers | {"body": body})
        answer = json.dumps({"body": body, "headers": headers}).encode()
        self.send_response(200 if "fail" not in self.path else 500)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, format: str, *args: Any) -> None:
        """Suppress request logging."""


def test_a_secret_reaches_the_service_and_nothing_else(cluster: Cluster) -> None:
    node = follower(cluster)
    node.request("PUT", "/v1/secrets/SERVICE", {"value": SECRET})
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        ask = {"method": "POST", "body": {"token": "{{ secrets.SERVICE }}"}}
        view = run(node, {"nodes": [step("ask", "http", url=url, **ask)]})
        failed = run(node, {"nodes": [step("ask", "http", url=f"{url}/fail", **ask)]})
        server.shutdown()
    assert json.loads(Echo.seen[0]["body"]) == {"token": SECRET}
    assert "[secret SERVICE]" in view["final_output"]["body"]
    assert "[secret SERVICE]" in failed["error"]["message"]
    missing = run(
        node, {"nodes": [step("ask", "http", url=url, method="POST", body="{{ secrets.NOT_THERE }}")]}
    )
    assert missing["error"]["message"] == transcribed("NOT_THERE")
    listed = node.request("GET", "/v1/secrets")
    assert [secret["name"] for secret in listed["secrets"]] == ["SERVICE"]
    shown = json.dumps([view, failed, listed], ensure_ascii=False)
    assert not [form for form in iter_encoded_forms(SECRET) if form in shown]
    assert found_in_files(cluster.directory, SECRET) == []


class Mirror(BaseHTTPRequestHandler):
    """Responds with the exact bytes of the request body."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Type", self.headers["Content-Type"])
        self.send_header("Content-Disposition", 'attachment; filename="back.bin"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Suppress request logging."""


@pytest.fixture(scope="module")
def mirror() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Mirror) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def round_trip(node: NodeProcess, mirror: str, value: Any, body: Any, answer: str) -> Any:
    """Return an input as the workflow sees it, both directly and after a service has echoed it."""
    nodes = [
        step("ask", "http", method="POST", url=mirror, body=body),
        step("all", "set", values={"given": "{{ inputs.value }}", "answered": answer}),
    ]
    workflow = {"language": 2, "nodes": nodes, "edges": []}
    with SyncClient(node.address) as client:
        return client.fetch(client.run(workflow, inputs={"value": value}, timeout_s=60).final_output)


def test_any_json_value_passes_through_steps_and_services_with_encryption(
    cluster: Cluster, mirror: str
) -> None:
    node = follower(cluster)

    @settings(max_examples=40, deadline=None, derandomize=True)
    @example(value=nested(30))
    @example(value=[3544790567247868102, "ü" * 50_000, 10**900])
    @given(value=json_values)
    def passes(value: Any) -> None:
        found = round_trip(node, mirror, value, {"value": ["{{ inputs.value }}"]}, "{{ node.ask.value[0] }}")
        assert found == {"given": value, "answered": value}

    passes()


@pytest.mark.parametrize("size", [0, 1, 30_000, 40_000, 1_500_000, 10_000_000])
def test_any_file_passes_through_steps_and_services_with_encryption(
    cluster: Cluster, mirror: str, size: int
) -> None:
    file = File(random.Random(size).randbytes(size), "image/png", "Käse.png")
    found = round_trip(follower(cluster), mirror, file, "{{ inputs.value }}", "{{ node.ask }}")
    assert found["given"] == file
    assert (found["given"].type, found["given"].name) == (file.type, file.name)
    assert found["answered"] == file
