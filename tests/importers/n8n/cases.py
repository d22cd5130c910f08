"""Runs the workflows in tests/data/importing/n8n both in n8n and as imports, against a mock shop on loopback.

`python -m tests.importers.n8n.cases` records n8n's results in answers.json.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import groupby
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportResult
from tests.importers.n8n_itself import N8n, n8n
from tests.importers.runner import run

FOLDER = Path(__file__).parents[2] / "data" / "importing" / "n8n"
FILES = sorted((FOLDER / "workflows").glob("*.json"))
SHOP = "http://shop.example"
"""The placeholder for the shop's URL in the workflow files."""
ERROR_PLACEHOLDER = "some error"
"""The placeholder for error messages, which differ between the engines."""
Tree = dict[str, Any]


def data(name: str) -> Any:
    return json.loads((FOLDER / f"{name}.json").read_text())


class Shop(ThreadingHTTPServer):
    """A mock service that echoes each request, with these special paths.

    - `/give?json=…` and `/give?text=…` return the given content.
    - `/status/N` returns status N.
    - `/flaky` succeeds on the second try.
    - `/chat/completions` acts as a model that repeats the last message.
    """

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.requests: list[Tree] = []

    def taken(self) -> list[Tree]:
        """Return and clear the recorded requests. Consecutive requests to one endpoint are concurrent, so they are
        sorted.
        """
        found, self.requests = self.requests, []
        runs = groupby(found, key=lambda each: each["path"].split("/")[1])
        return [
            each for _, same in runs for each in sorted(same, key=lambda one: json.dumps(one, sort_keys=True))
        ]


class _Handler(BaseHTTPRequestHandler):
    def answer(self) -> None:
        address, kind = urlsplit(self.path), self.headers.get("content-type", "").partition(";")[0]
        body: Any = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        with suppress(ValueError):
            body = parse_qsl(body, True) if "form" in kind else json.loads(body) if "json" in kind else body
        query = sorted(parse_qsl(address.query, True))
        headers = {name.lower(): value for name, value in self.headers.items() if name.lower()[:2] == "x-"}
        got = {"method": self.command, "path": address.path, "query": query, "headers": headers, "body": body}
        got = json.loads(json.dumps(got | {"type": kind if body else ""}))
        status = 503 if address.path == "/flaky" and got not in self.server.requests else 200
        status = int(address.path[8:]) if address.path.startswith("/status/") else status
        self.server.requests.append(got)
        reply = dict(query) if address.path == "/give" else {"json": json.dumps(got)}
        if address.path == "/chat/completions":
            message = {"role": "assistant", "content": f" {body['messages'][-1]['content']} "}
            choice = {"index": 0, "message": message, "finish_reason": "stop"}
            reply = {"json": json.dumps({"id": "1", "model": body["model"], "choices": [choice]})}
        text = reply.get("json", reply.get("text", ""))
        self.send_response(status)
        self.send_header(
            "content-type", "application/json" if "json" in reply else "text/plain; charset=utf-8"
        )
        self.send_header("content-length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = answer

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def shop() -> Iterator[Shop]:
    with Shop() as server:
        thread = threading.Thread(target=server.serve_forever, args=[0.02])
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def workflows_in(text: str, server: Shop) -> list[Tree]:
    found = json.loads(text.replace(SHOP, server.url))
    return found if isinstance(found, list) else [found]


def run_in_n8n(engine: N8n, server: Shop, text: str, cases: list[Any]) -> list[Tree]:
    """Run each case in n8n. A case is the trigger's items, or the body that is posted to the webhook."""
    main, *called = workflows_in(text, server)
    for each in called:
        main = json.loads(json.dumps(main).replace(f'"{each["id"]}"', f'"{engine.save(each)["id"]}"'))
    saved, start = engine.save(main), main["nodes"][0]
    results = []
    for case in cases:
        if start["type"].endswith(".webhook"):
            ended = engine.post(saved, start["parameters"]["path"], case)
            ended["nodes"].pop(start["name"])
        else:
            ended = engine.run(saved, start["name"], case)
            ended["answer"] = ended["nodes"].get(ended.get("last"), [[]])[0] if case is cases[0] else None
        requests = server.taken()
        if "failed" in ended:
            results.append({"failed": ended["failed"]})
            continue
        looped = _in_loops(main)
        outputs = {
            f"{name}:{at}": items
            for name, each in ended["nodes"].items()
            for at, items in enumerate(each)
            if items and f"{name}:{at}" in _outputs_of(main) and name not in looped
        }
        results.append(_comparable({"outputs": outputs, "answer": ended["answer"], "requests": requests}))
    return results


def run_imported(server: Shop, text: str, cases: list[Any]) -> list[Tree]:
    """Run each case as an imported workflow.

    A no-op node is attached to every output to capture its items. The final result comes from the unmodified workflow.
    """
    main, *called = workflows_in(text, server)
    plain, watched = _imported([main, *called]), _imported([_watched(main), *called])
    is_webhook = main["nodes"][0]["type"].endswith(".webhook")
    answers = []
    for case in cases:
        inputs = {"request": {"body": case}} if is_webhook else {"items": case}
        ran, requests = run(watched, inputs), server.taken()
        if ran.error:
            [failed] = {each.name for each in watched.constructs if ran.error.node in each.steps} or {
                str(ran.error)
            }
            answers.append({"failed": failed})
            continue
        results, answer = ran.results, None
        if is_webhook or case is cases[0]:
            answer = run(plain, inputs).output
            assert server.taken() == requests
        outputs = {
            each.name: [item["json"] for item in results[each.steps[0]]]
            for each in watched.constructs
            if each.name in _outputs_of(main) and each.steps and results.get(each.steps[0])
        }
        answers.append(_comparable({"outputs": outputs, "answer": answer, "requests": requests}))
    return answers


def _imported(workflows: list[Tree]) -> ImportResult:
    return import_source(json.dumps(workflows).encode(), "flow.json")


def _outputs_of(workflow: Tree) -> list[str]:
    """Return the outputs to compare, as `NAME:NUMBER`.

    Items that a Filter drops, items that a loop passes to its body, and webhook requests are excluded.
    """
    found = []
    for node in workflow["nodes"]:
        kind = node["type"].rpartition(".")[2]
        count = {"switch": 5, "if": 2, "webhook": 0, "stickyNote": 0}.get(kind, 1)
        count += node.get("onError") == "continueErrorOutput"
        found += [f"{node['name']}:{at}" for at in range(count)]
    return found


def _in_loops(workflow: Tree) -> set[str]:
    def targets(name: str, outputs: slice) -> set[str]:
        return {
            end["node"]
            for ends in workflow["connections"].get(name, {}).get("main", [])[outputs]
            for end in ends
        }

    loops = {node["name"] for node in workflow["nodes"] if node["type"].endswith(".splitInBatches")}
    found = set().union(*[targets(loop, slice(1, 2)) for loop in loops])
    while new := set().union(*[targets(name, slice(None)) for name in found]) - found - loops:
        found |= new
    return found


def _watched(workflow: Tree) -> Tree:
    watched = json.loads(json.dumps(workflow))
    for output in _outputs_of(workflow):
        name, _, at = output.rpartition(":")
        watched["nodes"].append({"name": output, "type": "n8n-nodes-base.noOp"})
        ends = watched["connections"].setdefault(name, {"main": []})["main"]
        ends += [[] for _ in range(int(at) + 1 - len(ends))]
        ends[int(at)].append({"node": output})
    return watched


def _comparable(value: Any) -> Any:
    if isinstance(value, dict):
        if "error" in value:
            value = {name: each for name, each in value.items() if name != "pairedItem"} | {
                "error": ERROR_PLACEHOLDER
            }
        return {name: _comparable(each) for name, each in value.items()}
    if isinstance(value, float) and value.is_integer() and abs(value) < 1e15:
        return int(value)
    return [_comparable(each) for each in value] if isinstance(value, list) else value


def run_all_in_n8n(engine: N8n, server: Shop) -> dict[str, list[Tree]]:
    cases = data("cases")
    return {file.stem: run_in_n8n(engine, server, file.read_text(), cases[file.stem]) for file in FILES}


def record(engine: N8n, server: Shop) -> None:
    lines = [
        f"{json.dumps(name)}: [\n"
        + ",\n".join(json.dumps(one, ensure_ascii=False) for one in results)
        + "\n]"
        for name, results in run_all_in_n8n(engine, server).items()
    ]
    (FOLDER / "answers.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    with n8n() as (started, _), shop() as serving:
        record(started, serving)
