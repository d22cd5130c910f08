"""Gives a test its own API server in front of the real engine of an in-process node.

The server has its own settings, counters and authentication, so a test can change them without starting a node. It
records the calls to the engine, and a test can inject a fault or one canned response there.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import inspect
import os
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import patch

import aiohttp
import pytest

from node.api.auth.authentication import Authenticator
from node.api.server import ApiServer
from node.api.settings import ApiSettings
from node.cluster.admin import ClusterAdmin
from node.cluster.rpc.forwarding import ClusterEngine
from node.coordinator.engine import ExecutionView, StartRequest
from node.coordinator.state.audit.audit_records import ReportedCall
from node.errors import Overloaded, ThaiyyalError
from tests.support.nodes.embedded_node import PARTITION_VARIABLE, Tenant
from thaiyyal._transport.credentials import credential_directories, credential_file_name

HOLD = {"language": 2, "nodes": [{"id": "a", "type": "wait_signal", "data": {"name": "go"}}], "edges": []}
"""A workflow that waits until `Served.finish` sends its signal."""
FAIL = {"language": 2, "nodes": [{"id": "x", "type": "fail", "data": {"code": "broken", "message": "boom"}}]}


def closed_address() -> str:
    """Return a loopback address that refuses connections. Its port stays reserved, so nothing can listen there."""
    reserved = socket.socket()
    reserved.bind(("127.0.0.1", 0))
    atexit.register(reserved.close)
    return f"127.0.0.1:{reserved.getsockname()[1]}"


DEAD = closed_address()


class EngineSpy:
    """Records the calls of the API and forwards them to the real engine."""

    def __init__(self, real: ClusterEngine) -> None:
        self.real = real
        self.events, self.together, self.stats = real.events, real.together, real.stats
        self.freshness, self.leader_stats = real.freshness, real.leader_stats
        self.requests: list[StartRequest] = []
        self.start_calls = 0
        self.stale_reads = 0
        self.fail_with: BaseException | None = None
        """If this is set, every call raises it."""
        self.refuses_waiting = False
        """If this is set, a start that waits for its result is refused, as on an overloaded node."""
        self.responses: dict[type, Callable[[Any], Any]] = {}
        """Canned responses, by the type of the query."""
        self._queries: list[Any] = []

    def received[T](self, kind: type[T]) -> list[T]:
        """Return the queries or commands of this type that the API has sent."""
        return [query for query in self._queries if isinstance(query, kind)]

    def _check(self) -> None:
        if self.fail_with is not None:
            raise self.fail_with

    async def call_leader(self, query: Any, *, stale: bool = False) -> Any:
        self._check()
        self._queries.append(query)
        self.stale_reads += stale
        canned = self.responses.get(type(query))
        response = self.real.call_leader(query, stale=stale) if canned is None else canned(query)
        return await response if inspect.isawaitable(response) else response

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        self._check()
        self.start_calls += 1
        if wait_s and self.refuses_waiting:
            return [Overloaded("clients wait", limit="clients_waiting_min", retry_after_s=1.0)]
        self.requests += requests
        return await self.real.start(requests, wait_s=wait_s)

    async def get(self, execution_id: str, *, stale: bool = False, **options: Any) -> ExecutionView:
        self._check()
        self.stale_reads += stale
        return await self.real.get(execution_id, stale=stale, **options)


class AdminSpy:
    """Records the names of the cluster operations that the API calls, and forwards them."""

    def __init__(self, real: ClusterAdmin) -> None:
        self.real = real
        self.calls: list[str] = []
        self.fail_with: ThaiyyalError | None = None
        self.backup_parts: list[bytes | ThaiyyalError] | None = None
        """If this is set, a backup consists of these chunks and breaks off at the first error."""
        self.backups_closed = 0

    def __getattr__(self, name: str) -> Any:
        method = getattr(self.real, name)

        async def call(*arguments: Any, **options: Any) -> Any:
            self._record(name)
            return await method(*arguments, **options)

        return call

    def _record(self, name: str) -> None:
        self.calls.append(name)
        if self.fail_with is not None:
            raise self.fail_with

    async def backup(self, **options: bool) -> AsyncIterator[bytes]:
        self._record("backup")
        try:
            if self.backup_parts is None:
                async for chunk in self.real.backup(**options):
                    yield chunk
            for part in self.backup_parts or ():
                if isinstance(part, ThaiyyalError):
                    raise part
                yield part
        finally:
            self.backups_closed += 1


@dataclass
class Served:
    """A running server, and an HTTP session for it. The methods use the node's own API, so the spies miss them."""

    tenant: Tenant
    api: ApiServer
    http: aiohttp.ClientSession
    address: str
    engine: EngineSpy
    admin: AdminSpy
    audited: list[ReportedCall]
    """The calls that the server has reported to the audit log."""

    def execution_ids(self) -> list[str]:
        """Return the ids of the tenant's executions in ascending order."""
        return sorted(
            each["id"] for each in self.tenant.request("GET", "/v1/executions?limit=500")["executions"]
        )

    def wait(self, execution_id: str) -> dict[str, Any]:
        """Return an execution after it has ended."""
        return self.tenant.request("GET", f"/v1/executions/{execution_id}?wait_s=60")

    def finish(self, execution_id: str) -> None:
        """Complete an execution of `HOLD`."""
        self.tenant.request("POST", f"/v1/executions/{execution_id}/signals/go")
        assert self.wait(execution_id)["status"] == "completed"

    def history(self, execution_id: str) -> list[tuple[int, str]]:
        """Return the number and the type of each event of an execution."""
        events = self.tenant.request("GET", f"/v1/executions/{execution_id}/history")["events"]
        return [(event["seq"], event["type"]) for event in events]


@contextlib.asynccontextmanager
async def serve(
    tenant: Tenant,
    settings: ApiSettings | None = None,
    *,
    tls: ssl.SSLContext | None = None,
    facts: Mapping[str, Any] | None = None,
    **replaced: Any,
) -> AsyncIterator[Served]:
    """Run a server on which `tenant` takes the place of the default tenant. By default, it needs no login.

    `facts` overrides fields of /v1/status, and `replaced` overrides fields of `ApiDependencies`.
    """
    if os.environ.get(PARTITION_VARIABLE):
        pytest.skip("this server runs only the partition `default`")
    node, own_api = tenant.node, tenant.node.api
    parts = replace(own_api.node, **{"authenticator": Authenticator(open_to_all=True), **replaced})
    engine, admin, audited = EngineSpy(parts.engine), AdminSpy(parts.admin), []
    spied = replace(
        parts,
        settings=settings or ApiSettings(port=0),
        engine=engine,
        call_leader=engine.call_leader,
        admin=admin,
        facts=lambda: {**parts.facts(), **(facts or {})},
        report_call=lambda call: audited.append(call) or parts.report_call(call),
    )
    api = node.call(ApiServer, spied, own_api.router.routes, own_api.document, own_api.change_requests)
    host, port = node.call(api.start, tls=tls)
    try:
        for directory in credential_directories():  # A killed node may have left a credential for this port.
            (directory / credential_file_name(host, port)).unlink(missing_ok=True)
        address = f"{'http' if tls is None else 'https'}://{host}:{port}"
        with patch("node.api.auth.authentication.DEFAULT_TENANT", tenant.name):
            async with aiohttp.ClientSession(base_url=address) as http:
                yield Served(tenant, api, http, address, engine, admin, audited)
    finally:
        await asyncio.wrap_future(node.submit(api.close))
