"""A node's `http` steps behind a real proxy."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from tests.support.nodes.node_process import node
from tests.support.servers.http_proxy import running_proxy


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Respond to any HTTP request with "hello"."""
    await reader.readuntil(b"\r\n\r\n")
    writer.write(
        b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello"
    )
    await writer.drain()
    writer.close()


async def test_the_proxy_in_the_environment_is_used_only_when_enabled(tmp_path: Path) -> None:
    service = await asyncio.start_server(answer, "127.0.0.1", 0)
    origin = service.sockets[0].getsockname()
    # Reach this machine through a non-loopback address, because loopback always bypasses the proxy.
    step = {"id": "ask", "type": "http", "data": {"url": f"http://0.0.0.0:{origin[1]}/x?token=s3cret"}}

    async with service, running_proxy(origin) as proxy:
        environment = {
            "HTTP_PROXY": f"http://ann:s3cret@127.0.0.1:{proxy.port}",
            "NO_PROXY": "",
            "http_proxy": "",
        }

        def run(*options: str) -> tuple[Any, str]:
            given = ("--slots", "1", "--allow-http", "--allow-localhost", *options)
            with node(tmp_path / f"data{len(options)}", *given, env=environment) as running:
                body = {"workflow": {"language": 2, "nodes": [step]}, "wait_s": 30}
                return running.request("POST", "/v1/executions", body)["final_output"], running.log_text()

        result, log = await asyncio.to_thread(run)
        assert (result, proxy.requests) == ("hello", [])
        assert "steps.proxy_unused" in log
        result, log = await asyncio.to_thread(run, "--http-proxy", "environment")
        assert result == "hello"
        assert [head.split(" HTTP")[0] for head in proxy.requests] == [f"GET {step['data']['url']}"]  # type: ignore[index]
        assert "s3cret" not in log
        assert "steps.proxy_unused" not in log
