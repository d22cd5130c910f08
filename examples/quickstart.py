"""Implements `make run`, which starts a node, runs an example workflow, and suggests what to try next.

    python -m examples.quickstart           runs until Ctrl-C
    python -m examples.quickstart --once    exits after printing the result

The node stores its data and master key in ./.run, and listens on 127.0.0.1:7410, or on a free port if that is in use.
HTTP requests, secrets and integrations work without further setup. The mock services that the examples call run too.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from cli.project.master_key import create_master_key
from examples.services import PORT as SERVICES_PORT
from examples.services import Services
from thaiyyal.client import ClientError, Execution, RetrySettings, SyncClient

ROOT = Path(__file__).resolve().parent.parent
WORKFLOW = ROOT / "examples" / "order.json"
DATA_DIR = ROOT / ".run" / "data"
START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 30.0


def main() -> int:
    """Run the example, and return the exit status, which is 0 if the workflow completed."""
    parser = argparse.ArgumentParser(prog="python -m examples.quickstart", description=__doc__.split("\n")[0])
    parser.add_argument("--once", action="store_true", help="exit after printing the result")
    parser.add_argument(
        "--port", type=int, default=7410, help="port of the API (default 7410; 0 picks a free port)"
    )
    parser.add_argument("--data-dir", type=Path, default=DATA_DIR)
    options = parser.parse_args()
    for number in (signal.SIGHUP, signal.SIGTERM):  # a terminal that is closed must not leave the node behind
        signal.signal(number, signal.default_int_handler)
    port = options.port
    if port == 0:
        port = free_port()
    elif not is_free(port):
        free = free_port()
        print(f"Port {port} is in use, perhaps by another node, so this node listens on {free}.")
        port = free
    try:
        with (
            running_services(options.data_dir.parent) as clients,
            running_node(port, options.data_dir, clients) as node,
        ):
            execution = run_example(f"127.0.0.1:{port}")
            if execution.status != "completed":
                return 1
            if not options.once:
                print_what_next(port)
                node.wait()
    except NodeEnded as ended:
        print(ended, file=sys.stderr)
        return 1
    except ClientError as error:
        print(f"The example did not run: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\nThe node has stopped. Its data is saved, and the next `make run` resumes from it.")
    return 0


class NodeEnded(Exception):
    """The node did not start, or exited unexpectedly."""


@contextlib.contextmanager
def running_services(folder: Path) -> Iterator[Path]:
    """Run the mock services, such as payments and mail, and yield a file with their URLs for the node."""
    folder.mkdir(parents=True, exist_ok=True)
    clients = folder / "clients.json"
    with Services(SERVICES_PORT if is_free(SERVICES_PORT) else 0) as services:
        clients.write_text(services.clients())
        thread = threading.Thread(target=services.serve_forever, args=(0.1,), name="services")
        thread.start()
        try:
            yield clients
        finally:
            services.shutdown()
            thread.join()


@contextlib.contextmanager
def running_node(port: int, data_dir: Path, clients: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start a node, yield its process once it is ready, and stop it gracefully at the end."""
    data_dir.mkdir(parents=True, exist_ok=True)
    log_path = data_dir.parent / "node.log"
    command = [sys.executable, "-m", "cli.main", "start"]
    command += ["--api", f"127.0.0.1:{port}", "--data-dir", str(data_dir), "--load", "examples.thumbnails"]
    command += ["--load", "examples.digest", "--http-clients", str(clients)]
    command += ["--allow-http", "--allow-localhost", "--allow-private"]
    if not any(name.startswith("THAIYYAL_MASTER_KEY") for name in os.environ):
        create_master_key(key := data_dir.parent / "master.key")
        command += ["--master-key-file", str(key)]
    command += ["--cluster", "127.0.0.1:0"]  # Leave the default cluster port free for other nodes.
    print(f"$ thaiyyal-node {' '.join(command[3:])}")
    with log_path.open("wb") as log:
        # A session of its own: Ctrl-C comes to this program, which then stops the node and waits for it.
        node = subprocess.Popen(command, cwd=ROOT, stdout=log, stderr=log, start_new_session=True)
    try:
        wait_ready(node, port, log_path)
        yield node
    finally:
        if node.poll() is None:
            node.send_signal(signal.SIGTERM)
            try:
                node.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                node.kill()
                node.wait()


def wait_ready(node: subprocess.Popen[bytes], port: int, log_path: Path) -> None:
    """Return when the node accepts starts. Raises NodeEnded with its last line."""
    deadline = time.monotonic() + START_TIMEOUT_S
    with SyncClient(
        f"127.0.0.1:{port}", retry=RetrySettings(attempts_max=1, response_timeout_s=2.0)
    ) as client:
        while time.monotonic() < deadline:
            if node.poll() is not None:
                lines = log_path.read_text(errors="replace").strip().splitlines()
                raise NodeEnded(lines[-1] if lines else f"The node exited with status {node.returncode}.")
            with contextlib.suppress(ClientError):
                if client.status().get("ready"):
                    return
            time.sleep(0.05)
    raise NodeEnded(f"The node was not ready after {START_TIMEOUT_S:g} s; its log is {log_path}.")


def run_example(address: str) -> Execution:
    """Run the order, with its steps on the screen as they end."""
    print(f"The node is up. Running {WORKFLOW.relative_to(ROOT)}:\n")
    with SyncClient(address) as client:
        execution = client.start(WORKFLOW.read_text())
        for event in client.events(execution.id):
            if event.type in ("step_completed", "step_skipped", "step_failed", "step_waiting"):
                print(f"  {event.time[11:23]}  {event.step or '':<15}{event.type.removeprefix('step_')}")
        execution = client.wait(execution.id)
    print(f"\nExecution {execution.id} {execution.status}. Its result:\n")
    outcome = execution.final_output if execution.error is None else execution.error.message
    print(json.dumps(outcome, indent=2, ensure_ascii=False))
    return execution


def print_what_next(port: int) -> None:
    """Print commands that the user can copy."""
    command = os.path.relpath(Path(sys.executable).with_name("thaiyyal-node"))
    node = "" if port == 7410 else f" --node 127.0.0.1:{port}"
    print(f"""
The API listens on http://127.0.0.1:{port} until Ctrl-C. In another terminal, try:

  {command} console{node}      # prints a link to the web console
  {command} run examples/order.json{node} --input discount_from=1000
  {command} run examples/payment.json{node} -i @examples/inputs/payment.json      # and ten more: examples/README.md
  {command} executions list{node}
  {command} run examples/order.json --no-wait{node}      # prints an ID
  {command} executions watch ID{node}
  {command} integrations list{node}
  {command} validate examples/order.json
  {command} access header{node} | curl -H @- http://127.0.0.1:{port}/v1/status

Kill the node with kill -9 while an order is running, and run `make run` again: the order continues.
To start your own project, run: {command} init shop
""")


def is_free(port: int) -> bool:
    """Whether the port can be listened on."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_port() -> int:
    """A port that is free at this moment."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


if __name__ == "__main__":
    sys.exit(main())
