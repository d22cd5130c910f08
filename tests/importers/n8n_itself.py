"""Runs a separately installed, unmodified n8n on loopback, and drives it through its HTTP API."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.servers.postgres import Postgres, non_ephemeral_port, postgres
from tests.waiting import eventually, wait_for_process

VERSION = "1.123.5"
FOLDER = Path(__file__).parents[2] / "build" / "tools" / "n8n"
PROGRAM = FOLDER / "node_modules" / "n8n" / "bin" / "n8n"
NODE_JS = FOLDER.with_name("nodejs-24") / "bin" / "node"
"""The results were recorded with n8n 1, which refuses to start on a newer Node.js than 24."""
TIMEOUT_S = 180
_OWNER = {"email": "ann@example.com", "firstName": "Ann", "lastName": "Test", "password": "Of-the-test-1"}
_OFF = (
    "DIAGNOSTICS_ENABLED",
    "VERSION_NOTIFICATIONS_ENABLED",
    "VERSION_NOTIFICATIONS_WHATS_NEW_ENABLED",
    "TEMPLATES_ENABLED",
    "PERSONALIZATION_ENABLED",
    "COMMUNITY_PACKAGES_ENABLED",
    "VERIFIED_PACKAGES_ENABLED",
    "LICENSE_AUTO_RENEW_ENABLED",
    "DYNAMIC_BANNERS_ENABLED",
    "SECURE_COOKIE",
)
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def install() -> None:
    """Install n8n with compatible library versions, and without native modules, which only SQLite needs."""
    if PROGRAM.exists():
        return
    FOLDER.mkdir(parents=True, exist_ok=True)
    pins = {"xlsx": "0.18.5", "@langchain/langgraph-checkpoint": "1.0.0"}
    wanted = {"private": True, "dependencies": {"n8n": VERSION}, "overrides": pins}
    (FOLDER / "package.json").write_text(json.dumps(wanted))
    options = ["--ignore-scripts", "--no-audit", "--no-fund", "--legacy-peer-deps"]
    subprocess.run(["npm", "install", *options], cwd=FOLDER, check=True)


class N8n:
    def __init__(self, port: int, cookie: str = "") -> None:
        self.port, self.cookie = port, cookie

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, str]:
        sent = None if body is None else json.dumps(body).encode()
        headers = {"content-type": "application/json", "cookie": self.cookie}
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", sent, headers, method=method)
        try:
            answer = _DIRECT.open(request, timeout=TIMEOUT_S)
        except urllib.error.HTTPError as refusal:
            answer = refusal
        with answer:
            self.cookie = answer.headers.get("set-cookie", self.cookie).partition(";")[0]
            return answer.status, answer.read().decode()

    def rest(self, method: str, path: str, body: Any = None) -> Any:
        status, text = self.ask(method, f"/rest{path}", body)
        assert status < 300, (path, text)
        return json.loads(text)["data"]

    def save(self, workflow: dict[str, Any]) -> dict[str, Any]:
        fields = {
            key: workflow[key] for key in ("name", "nodes", "connections", "settings") if key in workflow
        }
        return self.rest("POST", "/workflows", {**fields, "active": False})

    def run(self, saved: dict[str, Any], start: str, items: list[Any]) -> dict[str, Any]:
        """Run the workflow with `items` pinned as the output of the node `start`."""
        pinned = {start: [{"json": each} for each in items]}
        request = {"workflowData": {**saved, "pinData": pinned}, "triggerToStartFrom": {"name": start}}
        return self.ended(self.rest("POST", f"/workflows/{saved['id']}/run", request)["executionId"])

    def post(self, saved: dict[str, Any], path: str, body: Any) -> dict[str, Any]:
        """Post to the workflow's webhook. `answer` in the result is the response body."""
        active = {"versionId": saved["versionId"]}
        self.rest("POST", f"/workflows/{saved['id']}/activate", active)
        _, text = self.ask("POST", f"/webhook/{path}", body)
        newest = self.rest("GET", "/executions?limit=1")["results"][0]["id"]
        with suppress(ValueError):
            text = json.loads(text)
        return {**self.ended(newest), "answer": text}

    def ended(self, execution_id: str) -> dict[str, Any]:
        """Wait for the execution and return its outcome.

        `nodes` holds the items at each output of each node, across all its runs. After a failure, `failed` names the
        node and `why` is the error message.
        """

        def finished() -> Any:
            found = self.rest("GET", f"/executions/{execution_id}")
            return found["status"] not in ("new", "running") and found

        found = eventually(finished, every_s=0.1, timeout_s=TIMEOUT_S)
        flat = json.loads(found["data"])
        result = _unflattened(flat, flat[0])["resultData"]
        nodes: dict[str, list[list[Any]]] = {}
        for name, runs in result["runData"].items():
            for run in runs:
                for index, items in enumerate(run.get("data", {}).get("main", [])):
                    outputs = nodes.setdefault(name, [])
                    outputs += [[] for _ in range(index + 1 - len(outputs))]
                    outputs[index] += [item["json"] for item in items or []]
        if found["status"] == "success":
            return {"nodes": nodes, "last": result["lastNodeExecuted"]}
        return {
            "nodes": nodes,
            "failed": result.get("lastNodeExecuted"),
            "why": result["error"].get("message"),
        }


def _unflattened(flat: list[Any], value: Any, depth: int = 0) -> Any:
    """Decode the `flatted` format, in which a nested string is the index of another value. Errors may
    contain cycles.
    """

    def inner(each: Any) -> Any:
        return _unflattened(flat, flat[int(each)], depth + 1) if isinstance(each, str) else each

    if depth > 24:
        return None
    if isinstance(value, dict):
        return {name: inner(each) for name, each in value.items()}
    return [inner(each) for each in value] if isinstance(value, list) else value


@contextmanager
def n8n() -> Iterator[tuple[N8n, Postgres]]:
    install()
    with postgres() as database, tempfile.TemporaryDirectory() as home, tempfile.TemporaryFile() as log:
        port = non_ephemeral_port()
        env = {
            "PATH": f"{NODE_JS.parent}{os.pathsep}{os.environ['PATH']}",
            "HOME": home,
            "GENERIC_TIMEZONE": "UTC",
            "N8N_LISTEN_ADDRESS": "127.0.0.1",
            "N8N_PORT": port,
            "N8N_RUNNERS_ENABLED": "true",
            "N8N_PUBLIC_API_DISABLED": "true",
            "N8N_RUNNERS_BROKER_PORT": non_ephemeral_port(),
            "DB_TYPE": "postgresdb",
            "DB_POSTGRESDB_HOST": "127.0.0.1",
            "DB_POSTGRESDB_PORT": database.port,
            "DB_POSTGRESDB_DATABASE": database.database,
            "DB_POSTGRESDB_PASSWORD": database.password,
            **{f"N8N_{name}": "false" for name in _OFF},
        }
        process = subprocess.Popen(
            [NODE_JS, PROGRAM, "start"],
            env={name: str(value) for name, value in env.items()},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        try:
            engine = N8n(port)

            def log_tail() -> str:
                log.seek(0)
                return log.read().decode(errors="replace")[-4000:]

            wait_for_process(
                process, lambda: _has_set_up(engine), log=log_tail, every_s=0.5, timeout_s=TIMEOUT_S
            )
            yield engine, database
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _has_set_up(engine: N8n) -> bool:
    with suppress(OSError):
        engine.ask("POST", "/rest/owner/setup", _OWNER)
    return bool(engine.cookie)
