"""Runs a real node, and the CLI, inside the test process.

Most tests take the `tenant` fixture, which is a new tenant on the node that the tests of one pytest worker share:

    def test_run(tenant: Tenant) -> None:
        with tenant.client() as client:
            execution = client.run(WORKFLOW)
        assert tenant.cli("executions", "show", execution.id).returncode == 0

A test that needs other options of `start`, restarts the node or changes the whole cluster starts a private node:

    with embedded_node(tmp_path / "data", "--allow-http") as node:
        node.request("GET", "/v1/status")

The node has its own thread and event loop, so blocking and asynchronous tests can both use it. Steps run in real runner
processes. Leases never expire, because a busy test can hold the GIL. Tests of leases, signals and kill -9 need
`tests/support/nodes/node_process.py`.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import io
import json
import logging
import math
import os
import secrets
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from contextvars import Context, ContextVar
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch
from urllib.request import Request

from uvloop.loop import TCPTransport

from cli.main import main
from cli.server.sandbox_options import with_sandbox_settings
from cli.server.start_options import node_settings, start_settings
from node.api.auth.local_access import IN_DATA_DIR
from node.api.server import ApiServer
from node.coordinator.leader.workers import remote_workers
from node.features import schema
from node.features.analytics import query_executor
from node.process.assembly import NodeAssembly
from node.process.peer import Peer
from node.process.settings import NodeSettings
from node.system.event_loop import EventLoop
from node.telemetry.logs import JsonFormatter
from node.worker import agent
from tests.support.http_requests import urlopen

# Importing this module makes urlopen send the node's local credential.
from tests.support.nodes import login as login
from tests.support.nodes.partitions import create_partition, move_tenant
from tests.transcripts import note_command
from tests.waiting import ANALYTICS_WAIT_S, DEADLINE_S, eventually, until
from thaiyyal.client import Client, RetrySettings, SyncClient

PARTITION_VARIABLE: Final = "THAIYYAL_TEST_PARTITION"
"""If this environment variable is set, each new tenant lives in a second partition."""
_DAY_S: Final = 86_400.0
_current_node: ContextVar[EmbeddedNode | None] = ContextVar("current_node", default=None)


def run_cli(
    *arguments: str, node: Endpoint | None = None, stdin: str = "", env: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run `thaiyyal-node` in this thread. An asynchronous test calls this through `asyncio.to_thread`.

    The environment and the standard streams of the process are replaced meanwhile, so calls must not overlap.
    """
    environment = {"COLUMNS": "160", **(node.environment if node else {}), **(env or {})}
    buffers = {
        "stdin": io.BufferedReader(io.BytesIO(stdin.encode())),
        "stdout": io.BytesIO(),
        "stderr": io.BytesIO(),
    }
    streams = {name: io.TextIOWrapper(each, "utf-8", write_through=True) for name, each in buffers.items()}
    status = 0
    with _environment(environment), patch.multiple(sys, **streams):
        try:
            main(arguments)
        except SystemExit as ended:
            status = int(ended.code or 0)
    out, err = (buffers[name].getvalue().decode(errors="replace") for name in ("stdout", "stderr"))
    note_command(arguments, out, err)
    return subprocess.CompletedProcess(arguments, status, out, err)


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Set variables temporarily. `patch.dict` would briefly empty the environment, which the node's thread reads."""
    before = {name: os.environ[name] for name in variables if name in os.environ}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables.keys() - before.keys():
            os.environ.pop(name, None)
        os.environ.update(before)


class Endpoint:
    """The URL of a node together with a token for it."""

    address: str
    token: str

    @property
    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"}

    @property
    def environment(self) -> dict[str, str]:
        """The variables that point the CLI at this endpoint."""
        return {"THAIYYAL_NODE": self.address, "THAIYYAL_API_TOKEN": self.token}

    def request(self, method: str, path: str, body: Any = None, *, timeout_s: float = DEADLINE_S) -> Any:
        """Send one request and return the JSON of the response. Raises HTTPError for an error status."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", **self.headers}
        with urlopen(
            Request(self.address + path, data, headers, method=method), timeout=timeout_s
        ) as response:
            content = response.read()
        return json.loads(content) if content else None

    def client(self, **retry: Any) -> SyncClient:
        return SyncClient(self.address, token=self.token, retry=RetrySettings(**retry))

    def async_client(self, **retry: Any) -> Client:
        return Client(self.address, token=self.token, retry=RetrySettings(**retry))

    def cli(self, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:
        """Call `run_cli` against this endpoint."""
        return run_cli(*arguments, node=self, **options)


@dataclass
class Tenant(Endpoint):
    """One tenant of a node, with an admin token that is valid only for that tenant."""

    node: EmbeddedNode
    name: str
    address: str
    token: str


class EmbeddedNode(Endpoint):
    """A node with the given options of `start`. Its own token is the local credential, which covers all tenants."""

    expects_failures = False

    def __init__(self, data_dir: Path, *options: str, env: Mapping[str, str] | None = None) -> None:
        """The variables in `env` are set in this process for as long as the node runs."""
        self.data_dir = data_dir
        self.options = options
        self.env = dict(env or {})
        self.address = ""
        self._cleanup = ExitStack()

    def start(self) -> EmbeddedNode:
        """Start the node and wait until it is ready. After `stop`, it starts again with the same data and URL."""
        self._log = io.StringIO()
        self._resumed = threading.Event()
        query_executor.CATCH_UP_S = ANALYTICS_WAIT_S
        with ExitStack() as cleanup:
            cleanup.enter_context(_environment(self.env))
            settings = self._settings()
            self._logging = cleanup.enter_context(ExitStack())
            self._logging.enter_context(self._capturing_logs())
            self._loop = cleanup.enter_context(_loop_in_thread())
            long_leases = partial(remote_workers.RemoteSettings, lease_s=2 * _DAY_S, fresh_s=_DAY_S)
            if settings.worker.load:
                cleanup.enter_context(_private_step_types(settings.worker.load))
            with (
                patch.object(remote_workers, "RemoteSettings", long_leases),
                patch.object(agent, "AgentSettings", partial(agent.AgentSettings, lease_s=_DAY_S)),
                patch("node.process.peer._tune_gc"),  # It would retune the garbage collector of all tests.
            ):
                self.peer: Peer = self.call(Peer, settings)
                self.call(self.peer.start)
            cleanup.callback(self.call, self.peer.stop)
            self._failure = self.submit(self.peer.wait_failed)
            cleanup.callback(self._failure.cancel)
            cleanup.callback(self.check_health)
            self.call(until, self._is_ready, what="the node to be ready")
            self._cleanup = cleanup.pop_all()
        credential = json.loads((self.data_dir / IN_DATA_DIR).read_bytes())
        self.address, self.token = credential["url"], credential["token"]
        return self

    def stop(self) -> None:
        """Stop the node gracefully, if it is running."""
        self._resumed.set()
        self._cleanup.close()

    def _settings(self) -> NodeSettings:
        api = self.address.partition("://")[2] or "127.0.0.1:0"
        defaults = ["--data-dir", str(self.data_dir), "--api", api, "--cluster", "127.0.0.1:0"]
        with (
            _environment({"THAIYYAL_CONFIG": os.devnull, "THAIYYAL_SLOTS": "1", **self.env}),
            start_settings.make_context("start", [*defaults, *self.options]) as context,
        ):
            unused = ("config", "log_format", "log_level")
            settings = node_settings(
                **{key: each for key, each in context.params.items() if key not in unused}
            )
            return replace(settings, worker=with_sandbox_settings(settings.worker, context.params))

    def _is_ready(self) -> bool:
        self.check_health()
        return not self.peer.not_ready_reason() and self.parts.cluster_level() == schema().level

    @property
    def parts(self) -> NodeAssembly:
        """The components of the node. Use them through `call` or `submit`, because they are not thread-safe."""
        assert self.peer._running is not None
        return self.peer._running.node

    @property
    def api(self) -> ApiServer:
        assert self.peer._running is not None
        return self.peer._running.api

    @property
    def environment(self) -> dict[str, str]:
        """The CLI finds the local credential without a variable."""
        return {"THAIYYAL_NODE": self.address}

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        """Schedule a function or a coroutine function on the event loop of the node."""

        async def run() -> Any:
            _current_node.set(self)
            result = function(*arguments, **options)
            return await result if inspect.isawaitable(result) else result

        return Context().run(asyncio.run_coroutine_threadsafe, run(), self._loop)

    def call(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Run a function on the event loop of the node and return its result."""
        return self.submit(function, *arguments, **options).result(DEADLINE_S)

    def new_tenant(self) -> Tenant:
        name = f"tenant-{secrets.token_hex(6)}"
        assert self.parts.tokens is not None
        _, token = self.call(self.parts.tokens.create, name="test", tenant=name, role="admin", ttl_s=_DAY_S)
        if os.environ.get(PARTITION_VARIABLE):
            self.place_in_partition(name)
        return Tenant(self, name, self.address, token)

    def place_in_partition(self, tenant: str) -> None:
        """Move a tenant to the partition `second`, which is created on first use."""
        if "second" not in self.parts.partitions.directory.partitions:
            create_partition(self, "second", voters=1)
        move_tenant(self, tenant, "second")

    def check_health(self) -> None:
        """Raise PeerFailed if a fault would end a node process, and fail the test if a service has crashed."""
        if self._failure.done():
            self._failure.result()
        failures = list(self.peer._lifecycle.supervisor._failures.values())
        crashed = [each for each in failures if each.restarts or each.until == math.inf]
        assert self.expects_failures or not crashed, crashed

    def suspend(self) -> None:
        """Block the event loop, so that the node neither sees the patches of unrelated tests nor disturbs them."""
        suspended = threading.Event()
        self._resumed = resumed = threading.Event()
        self._loop.call_soon_threadsafe(lambda: suspended.set() or resumed.wait())
        assert suspended.wait(DEADLINE_S)
        self._logging.close()

    def resume(self) -> None:
        self._logging.enter_context(self._capturing_logs())
        self._resumed.set()
        self.call(until, self._is_ready, what="the node to be ready")

    @contextmanager
    def _capturing_logs(self) -> Iterator[None]:
        handler = logging.StreamHandler(self._log)
        handler.setFormatter(JsonFormatter())
        # The node's thread pools do not inherit the variable, so records without it are included.
        handler.addFilter(lambda record: _current_node.get() in (self, None))
        root = logging.getLogger()
        root.addHandler(handler)
        root.setLevel(min(root.level, logging.INFO))
        try:
            yield
        finally:
            root.removeHandler(handler)
            if not any(isinstance(each.formatter, JsonFormatter) for each in root.handlers):
                root.setLevel(logging.WARNING)

    def log_text(self) -> str:
        """Return the log since the last start, as JSON lines."""
        return self._log.getvalue()

    def events(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.log_text().split("\n") if line]

    def wait_event(self, name: str) -> dict[str, Any]:
        """Return the first log record with this event name."""
        return eventually(lambda: [each for each in self.events() if each["event"] == name], what=name)[0]


@contextmanager
def _private_step_types(modules: Sequence[str]) -> Iterator[None]:
    """Make `--load` import the modules again, into a registry that does not hold the step types of other tests."""
    imported = {name: sys.modules.pop(name) for name in modules if name in sys.modules}
    try:
        with patch("thaiyyal.step_types._registered", {}):
            yield
    finally:
        for name in modules:
            sys.modules.pop(name, None)
            package, _, attribute = name.rpartition(".")
            if package in sys.modules:
                vars(sys.modules[package]).pop(attribute, None)
        sys.modules.update(imported)


@contextmanager
def _loop_in_thread() -> Iterator[asyncio.AbstractEventLoop]:
    loop = EventLoop()

    def run() -> None:
        with asyncio.Runner(loop_factory=lambda: loop):
            loop.run_forever()
            # A node leaves a connection in its TLS handshake for the exit of its process to close.
            for each in gc.get_referrers(loop):
                if type(each) is TCPTransport:
                    each.abort()

    thread = threading.Thread(target=run, name="embedded node", daemon=True)
    thread.start()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join(DEADLINE_S)


@contextmanager
def embedded_node(
    data_dir: Path, *options: str, env: Mapping[str, str] | None = None
) -> Iterator[EmbeddedNode]:
    """Start a private node, which has one runner unless `--slots` is given, and stop it at the end."""
    node = EmbeddedNode(data_dir, *options, env=env).start()
    try:
        yield node
    finally:
        node.stop()
