"""An HTTP server with scripted responses, for services that cannot run locally and for injecting faults."""

from __future__ import annotations

import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web


@dataclass
class ScriptedServer:
    status: int | None  # None closes the connection
    body: Any
    headers: dict[str, str] = field(default_factory=dict)
    by_path: dict[str, tuple[int, Any]] = field(default_factory=dict)  # Overrides status and body for a path.
    port: int = 0
    requests: list[web.BaseRequest] = field(default_factory=list)
    bodies: list[bytes] = field(default_factory=list)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def last(self) -> Any:
        return json.loads(self.bodies[-1])

    async def answer(self, request: web.BaseRequest) -> web.Response:
        self.requests.append(request)
        self.bodies.append(await request.read())
        status, body = self.by_path.get(request.path, (self.status, self.body))
        if status is None:
            request.transport.abort()
        text = body if isinstance(body, str) else json.dumps(body)
        return web.Response(status=status or 500, text=text, headers=self.headers)


@asynccontextmanager
async def scripted(
    status: int | None = 200, body: Any = "ok", tls: ssl.SSLContext | None = None
) -> AsyncIterator[ScriptedServer]:
    script = ScriptedServer(status, body)
    runner = web.ServerRunner(web.Server(script.answer))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        script.port = runner.addresses[0][1]
        yield script
    finally:
        await runner.cleanup()
