"""Tests a real node with third-party GraphQL clients and tools. The client programs are in `graphql_clients/`."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest
from gql import Client, GraphQLRequest
from gql.transport.aiohttp import AIOHTTPTransport
from gql.transport.aiohttp_websockets import AIOHTTPWebsocketsTransport

from tests.support.nodes.node_process import ROOT, NodeProcess, node

pytestmark = pytest.mark.timeout(120)

SOURCES: Final = Path(__file__).with_name("graphql_clients")
MODULES: Final = ROOT / "build/tools/graphql-clients/node_modules"
NODE_JS: Final = shutil.which("node") if (MODULES / "graphql-ws").is_dir() else None
CLIENTS: Final = ("graphql-ws", "graphql-sse", "apollo", "urql")
DAY: Final = "2026-01-31"
STEPS: Final = {
    "echo": {"type": "expression", "data": {"expression": "inputs.word"}},
    "divide": {"type": "expression", "data": {"expression": "1 / inputs.by"}},
    "wait": {"type": "wait_signal", "data": {"name": "never"}},
}


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("graphql") / "n", "--slots", "1") as process:
        for id, step in STEPS.items():
            workflow = {"language": 2, "nodes": [{"id": "a", **step}], "edges": []}
            process.request("POST", "/v1/workflows", {"id": id, "workflow": workflow})
        yield process


@pytest.fixture
def running(started: NodeProcess) -> NodeProcess:
    """Return the node, restarting it if an earlier test stopped it."""
    assert started.process is not None
    return started if started.process.poll() is None else started.start()


@pytest.fixture
def token(running: NodeProcess) -> dict[str, Any]:
    body = {"name": f"client-{os.urandom(4).hex()}", "role": "operator"}
    return running.request("POST", "/v1/access/tokens", body)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Generate types from the schema, compile the client programs, and return their folder."""
    if NODE_JS is None:
        pytest.skip(f"no clients of GraphQL: npm ci of {SOURCES.name} in build/tools/{MODULES.parent.name}")
    made = tmp_path_factory.mktemp("clients")
    shutil.copytree(SOURCES, made, dirs_exist_ok=True, ignore=shutil.ignore_patterns("node_modules"))
    shutil.copy(ROOT / "examples/graphql/follow.mjs", made)
    (made / "node_modules").symlink_to(MODULES)
    for command in (
        ["codegen.mjs", ROOT / "node/features/graphql/resolver/schema.graphql"],
        [MODULES / ".bin/tsc"],
    ):
        done = subprocess.run([NODE_JS, *command], cwd=made, capture_output=True, text=True, timeout=100)
        assert done.returncode == 0, done.stdout + done.stderr
    return made


class Programs:
    """Runs the client programs with the node's URL and a token."""

    def __init__(self, folder: Path, address: str, token: str) -> None:
        self._folder = folder
        self._env = {**os.environ, "THAIYYAL_NODE": address, "THAIYYAL_API_TOKEN": token}

    @contextmanager
    def start(self, *command: str) -> Iterator[subprocess.Popen[str]]:
        assert NODE_JS is not None
        with subprocess.Popen(
            [NODE_JS, *command], cwd=self._folder, env=self._env, stdout=subprocess.PIPE, text=True
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *command: str) -> Any:
        with self.start(*command) as process:
            return json.loads(line_of(process))


@pytest.fixture
def programs(folder: Path, running: NodeProcess, token: dict[str, Any]) -> Programs:
    return Programs(folder, running.address, token["text"])


def line_of(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    line = process.stdout.readline()
    assert line, f"the program has ended with {process.wait()}"
    return line.strip()


def execute(running: NodeProcess, workflow: str, *, wait_s: int = 30, **inputs: Any) -> str:
    body = {"workflow_id": workflow, "inputs": inputs}
    return running.request("POST", f"/v1/executions?wait_s={wait_s}", body)["id"]


def expected_from_rest(running: NodeProcess, id: str, word: str) -> dict[str, Any]:
    """Return the data that a client should get for an execution of `echo`, according to the REST API."""
    events = running.request("GET", f"/v1/executions/{id}/history")["events"]
    assert len(events) > 2
    return {
        "id": id,
        "events": [[event["seq"], event["type"]] for event in events],
        "execution": {
            "status": "COMPLETED",
            "finalOutput": word,
            "createdAt": running.request("GET", f"/v1/executions/{id}")["created_at"],
            "workflow": {"id": "echo"},
        },
        "day": DAY,
    }


def without_type_names(value: Any) -> Any:
    """Remove the `__typename` fields, which caching clients request automatically."""
    if not isinstance(value, dict):
        return value
    return {name: without_type_names(each) for name, each in value.items() if name != "__typename"}


def assert_all_have_failed(ends: dict[str, str]) -> None:
    assert len(ends) == 2 * len(CLIENTS)
    assert {name: end for name, end in ends.items() if not end.startswith("failed: ")} == {}


def test_every_check_of_the_audit_of_graphql_over_http_passes(programs: Programs) -> None:
    found = programs.run("audit.js")
    print(f"graphql-http: {found['total'] - len(found['failed'])} of {found['total']}")
    assert found == {"total": 61, "failed": []}


def test_each_typed_client_runs_a_mutation_a_subscription_and_a_query(
    running: NodeProcess, programs: Programs
) -> None:
    found = without_type_names(programs.run("three.js"))
    assert found == {client: expected_from_rest(running, found[client]["id"], client) for client in CLIENTS}


async def test_gql_runs_the_same_operations_with_an_introspected_schema(
    running: NodeProcess, token: dict[str, Any]
) -> None:
    url, login = f"{running.address}/v1/graphql", {"Authorization": f"Bearer {token['text']}"}
    text = (SOURCES / "operations.graphql").read_text()

    def request(name: str, **variables: Any) -> GraphQLRequest:
        return GraphQLRequest(text, operation_name=name, variable_values=variables)

    by_http = Client(transport=AIOHTTPTransport(url, headers=login), fetch_schema_from_transport=True)
    by_socket = Client(transport=AIOHTTPWebsocketsTransport(url.replace("http", "ws", 1), init_payload=login))
    async with by_http as http, by_socket as socket:
        made = await http.execute(request("Start", workflow="echo", inputs={"word": "gql"}))
        id = made["startExecution"]["id"]
        events = [each["events"] async for each in socket.subscribe(request("Events", id=id))]
        seen = await http.execute(request("Look", id=id, day=DAY))
    assert expected_from_rest(running, id, "gql") == {
        "id": id,
        "events": [[event["seq"], event["type"]] for event in events],
        "execution": seen["execution"],
        "day": seen["usage"]["since"],
    }


def test_the_schema_composes_with_a_subgraph_that_adds_to_its_entities(programs: Programs) -> None:
    types = programs.run("compose.js")
    assert {"status", "invoice"} <= set(types["Execution"])
    assert {"versions", "invoices"} <= set(types["Workflow"])
    assert {"executions", "invoices"} <= set(types["Query"])
    assert "startExecution" in types["Mutation"]
    assert "changes" in types["Subscription"]
    assert not {"_Any", "_Entity", "_Service", "link__Import", "federation__FieldSet"} & set(types)


def test_the_apollo_cache_separates_steps_when_configured_for_repeated_ids(
    running: NodeProcess, programs: Programs
) -> None:
    right = {execute(running, "divide", by=1): ["COMPLETED"], execute(running, "divide", by=0): ["FAILED"]}
    found = programs.run("cache.js", "divide")
    assert len({status for [status] in found["none"]["steps"].values()}) == 1
    for setting in ("steps", "nodes"):
        assert found[setting]["steps"] == right
        assert set(found[setting]["keys"]) == {"Workflow:divide", *(f"Execution:{id}" for id in right)}


def test_the_example_resumes_from_its_cursor_after_a_node_restart(
    running: NodeProcess, programs: Programs
) -> None:
    def read_until_completed(*ids: str) -> set[str]:
        lines: set[str] = set()
        while not lines >= {f"{id} COMPLETED" for id in ids}:
            lines.add(line := line_of(follower))
            assert line != notice, "it has missed something"
        return {line.split()[0] for line in lines}

    with programs.start("follow.mjs") as follower:
        notice = line_of(
            follower
        )  # The example prints this at its start, and whenever it has missed a change.
        assert not re.fullmatch(r"\S+ [A-Z_]+", notice)
        told = execute(running, "echo", word="told")
        read_until_completed(told)
        read_until_completed(execute(running, "echo", word="next"))  # A message can be newer than its cursor.
        follower.send_signal(signal.SIGSTOP)  # It must not reconnect before the next execution ends.
        running.kill()
        running.start()
        meanwhile = execute(running, "echo", word="meanwhile")
        follower.send_signal(signal.SIGCONT)
        assert told not in read_until_completed(meanwhile)
        read_until_completed(execute(running, "echo", word="later"))


def test_a_revoked_token_is_an_error_to_subscribers_and_ends_the_example(
    running: NodeProcess, programs: Programs, token: dict[str, Any]
) -> None:
    waiting = execute(running, "wait", wait_s=0)
    with programs.start("broken.js", waiting) as clients, programs.start("follow.mjs") as follower:
        assert json.loads(line_of(clients)) == "following"
        line_of(follower)
        running.request("DELETE", f"/v1/access/tokens/{token['id']}")
        ends = json.loads(line_of(clients))
        assert follower.wait(30) == 1
    assert_all_have_failed(ends)
    assert ends["graphql-ws changes"] == ends["graphql-ws events"] == "failed: 4403"
    assert all("401" in ends[f"graphql-sse {stream}"] for stream in ("changes", "events"))


def test_a_node_that_stops_is_an_error_to_subscribers(running: NodeProcess, programs: Programs) -> None:
    with programs.start("broken.js", execute(running, "wait", wait_s=0)) as clients:
        assert json.loads(line_of(clients)) == "following"
        assert running.stop() == 0
        ends = json.loads(line_of(clients))
    assert_all_have_failed(ends)
    assert [line for line in running.events() if line["level"] == "error"] == []
