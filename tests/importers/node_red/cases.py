"""The cases that are compared with Node-RED: each fully imported entry point of its examples, and `node_red_flows`."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportResult
from tests.importers.node_red import node_red_flows

VERSION = "4.1.18"
TOOLS = Path(__file__).parents[3] / "build" / "tools"
EXAMPLES = TOOLS / "node-red-examples" / "package" / "examples"
RECORDED = Path(__file__).parents[2] / "data" / "importing" / "node_red.json"
ENV = {"HOME": "/home/ann"}
NAMED_IN_FILES = "http://localhost:1880"
TIMING_DEPENDENT = {
    "sequence/batch/02 - Time-based group mode: a1e311d5.4dca1",  # Node-RED counts its intervals from the deploy
    "sequence/join/02 - Manual join mode: d873311b.ab6f8",  # a message coincides with the timeout
}
STARTS = ("inject", "http in")


@dataclass(frozen=True)
class Case:
    """A flow to compare. `starts` lists the IDs of the nodes to trigger, in order."""

    name: str
    nodes: list[dict[str, Any]]
    starts: list[str]

    def node(self, id: str) -> dict[str, Any]:
        return next(each for each in self.nodes if each["id"] == id)

    def request(self, id: str) -> dict[str, Any]:
        """Return the test request for an `http in` node."""
        method = self.node(id)["method"].upper()
        headers = {"user-agent": "a <test>", "cookie": "demo-1=5", "content-type": "text/plain"}
        return {"method": method, "headers": headers, "query": {"name": "Ann"}} | (
            {"body": "Bob"} if method == "POST" else {}
        )


def examples() -> dict[str, str]:
    """Return the text of each Node-RED example by name. Raises `FileNotFoundError` if they are not unpacked."""
    if not EXAMPLES.is_dir():
        raise FileNotFoundError(f"{EXAMPLES} is missing: `make soak` unpacks @node-red/nodes {VERSION} there")
    paths = sorted(EXAMPLES.rglob("*.json"))
    return {
        str(path.relative_to(EXAMPLES).with_suffix("")): path.read_text(encoding="utf-8") for path in paths
    }


def imported_of(nodes: list[dict[str, Any]]) -> ImportResult:
    return import_source(json.dumps(nodes).encode(), "flow.json", "node_red")


def workflow_of(imported: ImportResult, id: str) -> str:
    """Return the name of the workflow that was imported for this start node."""
    return next(each.workflow for each in imported.constructs if id_of(each.name) == id)


def id_of(name: str) -> str:
    """Return a node's ID, given its name in an import report."""
    return name.rpartition("(")[2].removesuffix(")")


def is_fully_imported(workflow: dict[str, Any]) -> bool:
    return all(step["type"] != "fail" for step in workflow["nodes"])


def example_cases(address: str) -> Iterator[Case]:
    """Yield the example cases. `address` is the URL of the mock that replaces the server named in the files."""
    for name, text in examples().items():
        nodes = json.loads(text.replace(NAMED_IN_FILES, address))
        imported = imported_of(nodes)
        for node in nodes:
            if node["type"] in STARTS and is_fully_imported(
                imported.workflows[workflow_of(imported, node["id"])]
            ):
                yield Case(f"{name}: {node['id']}", nodes, [node["id"]])


def own_cases(address: str) -> Iterator[Case]:
    for name, nodes in node_red_flows.FLOWS.items():
        starts = [each["id"] for each in nodes if each["type"] == "inject"] * node_red_flows.ROUNDS.get(
            name, 1
        )
        yield Case(name, json.loads(json.dumps(nodes).replace(NAMED_IN_FILES, address)), starts)


def all_cases(address: str) -> list[Case]:
    return [*example_cases(address), *own_cases(address)]


def normalize(value: Any, address: str, name: str = "") -> Any:
    """Remove the data that varies between runs: message and sequence IDs, times, stack traces and the port."""
    if isinstance(value, dict):
        left_out = {"_msgid", {"parts": "id", "error": "stack"}.get(name)}
        return {key: normalize(each, address, key) for key, each in value.items() if key not in left_out}
    if isinstance(value, list):
        return [normalize(each, address) for each in value]
    if isinstance(value, str):
        return re.sub(r"\b[12]\d{12}\b", "the time", value.replace(address, NAMED_IN_FILES))
    return (
        "the time"
        if type(value) in (int, float) and value % 1 == 0 and 10**12 < value < 3 * 10**12
        else value
    )


@contextmanager
def echo_server() -> Iterator[str]:
    """Run a server that echoes each request, as JSON under /json and with status 404 under /missing."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Echo)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


class _Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        is_json = "json" in self.headers.get("content-type", "")
        request = {"method": self.command, "path": self.path, "body": json.loads(body) if is_json else body}
        request |= {
            name.lower(): value
            for name, value in self.headers.items()
            if name.lower() in ("x-shop", "authorization") or value == "Node-RED"
        }
        answer = json.dumps(request, separators=(",", ":"), sort_keys=True).encode()
        self.send_response(404 if self.path.startswith("/missing") else 200)
        self.send_header(
            "content-type", "application/json" if self.path.startswith("/json") else "text/plain"
        )
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_POST = do_PUT = do_GET

    def log_message(self, *_: Any) -> None:
        pass
