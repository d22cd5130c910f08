"""Tests `thaiyyal-node dev` in a new project, with a real node: reloading, secrets, HTTP and a restart."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.waiting import eventually, wait_for_process
from thaiyyal.client import SyncClient

COMMAND = str(Path(sys.executable).with_name("thaiyyal-node"))
BASE = 15000 + os.getpid() % 8000  # Avoids port clashes between parallel tests.
ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "THAIYYAL_NODE"}

WRITE_STEP = """
import pathlib, time
from thaiyyal import step_type

@step_type("shop.charge")
def charge(*, folder: str) -> str:
    with open(f"{folder}/charges", "a") as file:
        file.write("charged\\n")
    while not pathlib.Path(folder, "finish").exists():
        time.sleep(0.05)
    return "old code"
"""

pytestmark = pytest.mark.timeout(240)


def cli(folder: Path, *arguments: str, stdin: str = "") -> str:
    ran = subprocess.run(
        [COMMAND, *arguments], cwd=folder, env=ENVIRONMENT, input=stdin, capture_output=True, text=True
    )
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


class Dev:
    """A running `dev`, with its output in a file."""

    def __init__(self, process: subprocess.Popen[bytes], printed: Path) -> None:
        self.process, self.text = process, printed.read_text

    def wait_for(self, pattern: str) -> re.Match[str]:
        found: re.Match[str] = wait_for_process(
            self.process, lambda: re.search(pattern, self.text()), log=self.text, what=pattern
        )
        return found

    @property
    def address(self) -> str:
        return self.wait_for(r"Console: (http://[\d.:]+)/#/login\?token=\S+")[1]

    def result(self, workflow_id: str) -> Any:
        with SyncClient(self.address) as client:
            return client.wait(client.start(workflow_id=workflow_id).id).final_output


@contextmanager
def dev(project: Path, *options: str) -> Iterator[Dev]:
    printed = project.with_suffix(".out")
    with printed.open("wb") as out:
        process = subprocess.Popen(
            [COMMAND, "dev", "--api-port", str(BASE), *options],
            cwd=project, env=ENVIRONMENT, stdout=out, stderr=out, start_new_session=True,
        )  # fmt: skip
    try:
        running = Dev(process, printed)
        running.wait_for("Watching .* for changes")
        yield running
    finally:
        process.send_signal(signal.SIGINT)
        status = process.wait(60)
    assert status == 0, printed.read_text()


@pytest.fixture
def project(tmp_path: Path) -> Path:
    cli(tmp_path, "init", "shop")
    return tmp_path / "shop"


def write_workflow(project: Path, name: str, kind: str, **data: Any) -> None:
    workflow = {"language": 2, "nodes": [{"id": "only", "type": kind, "data": data}], "edges": []}
    (project / "workflows" / f"{name}.json").write_text(json.dumps(workflow))


def test_a_saved_step_is_reloaded_and_a_broken_one_leaves_the_last_good_version(project: Path) -> None:
    step = project / "steps" / "orders.py"
    with dev(project) as node:
        assert "12.50 EUR" in cli(project, *node.wait_for(r"terminal: \S+ (run .*)")[1].split())
        assert "shop-daily-order" in cli(project / "steps", "schedules", "list")
        step.write_text(good := step.read_text().replace('currency: str = "EUR"', 'currency: str = "USD"'))
        eventually(lambda: "12.50 USD" in str(node.result("shop-order")))
        line = len(good.splitlines()) + 1
        step.write_text(good + "def broken(:\n")
        node.wait_for(rf"steps/orders\.py:{line}: ")
        step.write_text(good + "\nimport no_such_module\n")
        node.wait_for(rf"steps/orders\.py:{line + 1}: .*no_such_module")
        assert "12.50 USD" in str(node.result("shop-order"))
        port = int(node.address.rpartition(":")[2])
    # After a restart, new processes run the last good version. Commands follow the node to another port.
    with socket.create_server(("127.0.0.1", port)), dev(project) as node:
        assert not node.address.endswith(f":{port}")
        assert "12.50 USD" in cli(project, "run", "--id", "shop-order")
        assert node.text().count("no_such_module") == 1


def test_a_reload_neither_loses_nor_repeats_a_running_write(project: Path, tmp_path: Path) -> None:
    step, charges = project / "steps" / "charge.py", tmp_path / "charges"
    with dev(project) as node, SyncClient(node.address) as client:
        step.write_text(WRITE_STEP)
        write_workflow(project, "charge", "shop.charge", folder=str(tmp_path))
        running = eventually(lambda: client.start(workflow_id="charge"))
        eventually(charges.exists)
        version = client.get_workflow("charge").version
        step.write_text(WRITE_STEP.replace("old code", "new code"))
        eventually(lambda: client.get_workflow("charge").version > version)
        (tmp_path / "finish").touch()
        assert client.wait(running.id).final_output == "old code"
        assert charges.read_text() == "charged\n"
        assert node.result("charge") == "new code"


def test_a_fresh_clone_can_call_localhost_with_a_secret(project: Path) -> None:
    class Service(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200 if self.headers["Authorization"] == "Bearer open-sesame" else 401)
            self.end_headers()
            self.wfile.write(b"welcome")

    (project / ".thaiyyal" / "master.key").unlink()
    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as service:
        threading.Thread(target=service.serve_forever, args=[0.05]).start()
        try:
            headers = {"Authorization": "Bearer {{ secrets.TOKEN }}"}
            write_workflow(
                project, "call", "http", url=f"http://127.0.0.1:{service.server_port}/", headers=headers
            )
            with dev(project) as node:
                cli(project, "secrets", "set", "TOKEN", stdin="open-sesame")
                assert eventually(lambda: node.result("call")) == "welcome"
                assert "open-sesame" not in node.text()
        finally:
            service.shutdown()
