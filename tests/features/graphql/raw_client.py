"""A low-level GraphQL client that exposes statuses, headers, and how a stream ended."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.nodes import login
from tests.support.nodes.node_process import NodeProcess

TIMEOUT_S = 30.0
SIGNALLED = {
    "language": 2,
    "nodes": [
        {"id": "before", "type": "log", "data": {"message": "before"}},
        {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
        {"id": "after", "type": "log", "data": {"message": "after"}},
    ],
    "edges": [{"source": "before", "target": "wait"}, {"source": "wait", "target": "after"}],
}
QUICK = {
    "language": 2,
    "nodes": [{"id": "one", "type": "expression", "data": {"expression": "1"}}],
    "edges": [],
}


class RawGraphQLClient:
    """A GraphQL client for one node. Without a token, it uses the node's local credential."""

    def __init__(
        self, http: aiohttp.ClientSession, node: NodeProcess, token: str = "", **headers: str
    ) -> None:
        self.http, self.node, self.url = http, node, f"{node.address}/v1/graphql"
        self.headers = (
            {"Authorization": f"Bearer {token}"} if token else login.headers(node.address)
        ) | headers

    async def post(self, body: Any, **headers: str) -> tuple[aiohttp.ClientResponse, Any]:
        async with self.http.post(self.url, json=body, headers=self.headers | headers) as response:
            return response, json.loads(await response.read())

    async def ask(self, query: str, **variables: Any) -> Any:
        """Run a query, assert that it has no errors, and return its data."""
        _, answer = await self.post({"query": query, "variables": variables})
        assert answer.keys() == {"data", "extensions"}, answer
        return answer["data"]

    async def cursor(self) -> str:
        return (await self.ask("{ changesCursor }"))["changesCursor"]

    async def register(self, id: str, workflow: Any) -> None:
        await self.ask(
            "mutation($id: ID, $it: Value) { registerWorkflow(id: $id, workflow: $it) { id } }",
            id=id,
            it=workflow,
        )

    async def start(self, workflow: str, wait_s: float = 0) -> str:
        text = "mutation($id: String, $wait: Float) { startExecution(workflowId: $id, waitS: $wait) { id } }"
        return (await self.ask(text, id=workflow, wait=wait_s))["startExecution"]["id"]

    async def as_role(self, role: str, tenant: str = "default", **more: Any) -> RawGraphQLClient:
        body = {"name": role, "role": role, "tenant": tenant, **more}
        token = await asyncio.to_thread(self.node.request, "POST", "/v1/access/tokens", body)
        other = RawGraphQLClient(self.http, self.node, token["text"])
        other.token_id = token["id"]
        return other

    async def metric(self, name: str) -> float:
        async with self.http.get(f"{self.node.address}/metrics", headers=self.headers) as response:
            lines = (await response.text()).splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name))

    @contextlib.asynccontextmanager
    async def stream(
        self, query: str | dict, headers: dict | None = None, **variables: Any
    ) -> AsyncIterator[Stream]:
        body = query if isinstance(query, dict) else {"query": query, "variables": variables}
        sent = self.headers | {"Accept": "text/event-stream"} | (headers or {})
        async with self.http.post(self.url, json=body, headers=sent) as response:
            yield Stream(response)

    @contextlib.asynccontextmanager
    async def socket(
        self, *, logs_in: bool = True, **options: Any
    ) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
        options.setdefault("protocols", ["graphql-transport-ws"])
        async with self.http.ws_connect(self.url, **options) as socket:
            if logs_in:
                await socket.send_json({"type": "connection_init", "payload": self.headers})
                assert await socket.receive_json(timeout=TIMEOUT_S) == {"type": "connection_ack"}
            yield socket


class Stream:
    """A subscription over server-sent events.

    `ending` is "complete" or "broken" once the stream has ended. `id` is the ID of the last message.
    """

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self.response = response
        self.ending = self.id = ""
        self._rest = b""

    async def next(self) -> Any:
        """Return the next message, or `None` at the end of the stream."""
        async with asyncio.timeout(TIMEOUT_S):
            while not self.ending:
                event, is_whole, rest = self._rest.partition(b"\n\n")
                if not is_whole:
                    await self._read()
                    continue
                self._rest = rest
                fields = dict(line.split(":", 1) for line in event.decode().splitlines())
                if fields.get("event") == " complete":
                    self.ending = "complete"
                elif "data" in fields:
                    self.id = fields.get("id", "").strip()
                    return json.loads(fields["data"])
        return None

    async def _read(self) -> None:
        try:
            part = await self.response.content.readany()
        except aiohttp.ClientError:
            part = b""
        self._rest += part
        self.ending = "" if part else "broken"

    async def until(self, has_come: Callable[[Any], Any]) -> list[Any]:
        """Return the `changes` of all messages, up to and including the first that satisfies `has_come`."""
        told = []
        async with asyncio.timeout(TIMEOUT_S):
            while not told or not has_come(told[-1]):
                answer = await self.next()
                assert answer is not None, told
                assert "errors" not in answer, answer
                told.append(answer["data"]["changes"])
        return told

    async def rest(self) -> list[Any]:
        async with asyncio.timeout(TIMEOUT_S):
            return [answer async for answer in self._answers()]

    async def _answers(self) -> AsyncIterator[Any]:
        while (answer := await self.next()) is not None:
            yield answer


def resolver_pid(node: NodeProcess) -> int | None:
    """Return the PID of the node's GraphQL resolver process, or `None` if it is not running."""
    return next(resolver_pids(node), None)


def resolver_pids(node: NodeProcess) -> Iterator[int]:
    """Yield the PIDs of the GraphQL resolver processes that are children of this process."""
    for task in os.listdir(f"/proc/{node.pid}/task"):
        children = []
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread may have ended.
            children = Path(f"/proc/{node.pid}/task/{task}/children").read_text().split()
        for child in children:
            with contextlib.suppress(OSError):
                if b"node.features.graphql.resolver.process" in Path(f"/proc/{child}/cmdline").read_bytes():
                    yield int(child)
