"""An editor for tests of the debug adapter, and a workflow with a loop, a Python step, a child and two branches."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cli.debugging.dap.adapter_defaults import AdapterDefaults
from cli.debugging.dap.framing import encode_message, read_message
from cli.debugging.dap.session import DapSession
from node.features.debugging.bundles.format.file import pack_bundle
from tests.support.rigs.bundles_rig import bundle_of, step_types_of

TIMEOUT_S = 60.0
NOWHERE = "http://127.0.0.1:9"
STEPS = '''from thaiyyal import step_type


@step_type("dap_discount", effect="pure")
def discount(amount, percent):
    """What is left to pay."""
    off = amount * percent / 100
    return amount - off


@step_type("dap_book", effect="write")
def book(total):
    return {"booked": total}
'''
FIRST_LINE = 7


def step(id: str, type: str, **data: Any) -> dict[str, Any]:
    return {"id": id, "type": type, "data": data}


def computing(id: str, expression: str) -> dict[str, Any]:
    return step(id, "expression", expression=expression)


def flow(id: str, steps: list[dict[str, Any]], *edges: str) -> dict[str, Any]:
    """Build a workflow. Each edge is written as `source target` or `source:port target`."""
    found = []
    for edge in edges:
        source, target = edge.split()
        source, _, port = source.partition(":")
        found.append({"source": source, "target": target} | ({"sourceHandle": port} if port else {}))
    return {"language": 2, "workflow_id": id, "nodes": steps, "edges": found}


SHIP = flow("ship", [computing("pack", "inputs.total > 0"), computing("label", "'L-1'")], "pack label")
ORDER = flow(
    "order",
    [
        step("each", "for_each", items="{{ inputs.lines }}"),
        computing("price", "item.price * item.count"),
        step("discount", "dap_discount", percent="{{ inputs.percent }}"),
        computing("total", "sum(input.results)"),
        step("book", "dap_book"),
        step("deliver", "sub_workflow", workflow_id="ship", inputs={"total": "{{ node.total }}"}),
        computing("receipt", "{paid: node.total}"),
    ],
    *(
        "each:item price",
        "price discount",
        "each:done total",
        "total book",
        "book deliver",
        "deliver receipt",
    ),
)
INPUTS = {
    "lines": [{"price": 10, "count": 2}, {"price": 30, "count": 1}, {"price": 5, "count": 10}],
    "percent": 10,
}


def line_of(path: Path, id: str) -> int:
    """Return the line number of a step in a file that `saved` wrote."""
    return 1 + [line.strip() for line in path.read_text().splitlines()].index(f'"id": "{id}",')


def saved(path: Path, workflow: dict[str, Any]) -> Path:
    path.write_text(json.dumps(workflow, indent=2))
    return path


def order_bundle(workflow: dict[str, Any] = ORDER) -> Any:
    step_types = step_types_of(
        dap_discount=("pure", lambda amount, percent: amount - amount * percent / 100),
        dap_book=("write", lambda total: {"booked": total}),
    )
    return bundle_of(workflow, INPUTS, step_types=step_types, children={"ship": SHIP})


def project(folder: Path) -> Path:
    """Write a user's project: order.json, mysteps.py, incident.tnx, and a module that shadows our `cli` package."""
    saved(folder / "order.json", ORDER)
    (folder / "mysteps.py").write_text(STEPS)
    (folder / "cli.py").write_text("raise SystemExit('not the command')\n")
    (folder / "incident.tnx").write_bytes(pack_bundle(order_bundle()))
    return folder


class Failed(Exception):
    """Raised when the adapter responds with a failure."""


class Editor:
    """A blocking Debug Adapter Protocol client. It buffers the adapter's events and requests until they are taken."""

    def __init__(self, line: socket.socket) -> None:
        line.settimeout(TIMEOUT_S)
        self.line, self._stream = line, line.makefile("rb")
        self.came: list[dict[str, Any]] = []
        self.console: list[dict[str, Any]] = []
        self.thread = 1
        self._seq = 0

    def send(self, **message: Any) -> int:
        self._seq += 1
        self.line.sendall(encode_message({"seq": self._seq, **message}))
        return self._seq

    def ask(self, command: str, **arguments: Any) -> dict[str, Any]:
        response = self.take(request_seq=self.send(type="request", command=command, arguments=arguments))
        if not response["success"]:
            raise Failed(response["message"])
        return response.get("body", {})

    def take(self, **fields: Any) -> dict[str, Any]:
        """Remove and return the first message with the given field values. A tuple lists alternatives."""
        choices = {name: value if isinstance(value, tuple) else (value,) for name, value in fields.items()}
        while True:
            for message in self.came:
                if all(message.get(name) in values for name, values in choices.items()):
                    self.came.remove(message)
                    return message
            message = read_message(self._stream)
            assert message is not None, f"it has ended without {fields}: {self.said}"
            self.came.append(message)
            if message.get("event") == "output":
                self.console.append(message["body"])

    def event(self, name: str) -> dict[str, Any]:
        return self.take(event=name).get("body", {})

    @property
    def said(self) -> str:
        return "".join(each["output"] for each in self.console)

    def begin(self, request: str, config: dict[str, Any], **said: Any) -> None:
        self.ask("initialize", adapterID="thaiyyal", **said)
        self.ask(request, **config)
        self.event("initialized")

    def mark(self, path: Path, *steps: str, condition: str | None = None) -> list[dict[str, Any]]:
        wanted = [{"line": line_of(path, id), "condition": condition} for id in steps]
        return self.ask("setBreakpoints", source={"path": str(path)}, breakpoints=wanted)["breakpoints"]

    def go(self, command: str, thread: int | None = None) -> str:
        """Send a command, wait for the next stop, and return the name of the innermost frame."""
        self.ask(command, threadId=thread or self.thread)
        return self.stop()

    def stop(self) -> str:
        event = self.take(event=("stopped", "terminated"))
        if event["event"] == "terminated":
            return "terminated"
        self.stopped = event["body"]
        self.thread = self.stopped["threadId"]
        self.frames = self.ask("stackTrace", threadId=self.thread)["stackFrames"]
        return self.frames[0]["name"]

    def value(self, expression: str, frame: int = 0) -> str:
        return self.ask("evaluate", expression=expression, frameId=self.frames[frame]["id"])["result"]

    def reference(self, scope: str, *names: str, frame: int = 0) -> int:
        scopes = self.ask("scopes", frameId=self.frames[frame]["id"])["scopes"]
        [found] = [each["variablesReference"] for each in scopes if each["name"] == scope]
        for name in names:
            variables = self.ask("variables", variablesReference=found)["variables"]
            [found] = [each["variablesReference"] for each in variables if each["name"] == name]
        return found

    def variables(self, scope: str, *names: str, frame: int = 0, **page: Any) -> dict[str, str]:
        found = self.ask("variables", variablesReference=self.reference(scope, *names, frame=frame), **page)
        return {each["name"]: each["value"] for each in found["variables"]}

    def set(self, *way: str, value: str, frame: int = 0) -> str:
        reference = self.reference(*way[:-1], frame=frame)
        return self.ask("setVariable", variablesReference=reference, name=way[-1], value=value)["value"]

    def threads(self) -> dict[str, int]:
        return {each["name"]: each["id"] for each in self.ask("threads")["threads"]}


@contextmanager
def editor() -> Iterator[Editor]:
    """Yield an editor that is connected to an adapter in a thread. The adapter's input is closed on exit."""
    ours, theirs = socket.socketpair()
    folder = os.getcwd()

    def serve() -> None:
        with theirs, theirs.makefile("wb", buffering=0) as outgoing:
            asyncio.run(DapSession(theirs.makefile("rb"), outgoing, AdapterDefaults([NOWHERE], folder)).run())

    adapter = threading.Thread(target=serve, daemon=True)
    adapter.start()
    made = Editor(ours)
    try:
        yield made
    finally:
        ours.shutdown(socket.SHUT_WR)
        adapter.join(TIMEOUT_S)
        made._stream.close()
        ours.close()
        os.chdir(folder)
    assert not adapter.is_alive()
