"""Measures egress proxy overhead by alternating the same steps on nodes with and without a `connect` policy.

    python -m benchmarks.features.egress_proxy [--rounds 10] [--requests 200] [--megabytes 500]

The server is on loopback and responds instantly, which is the worst case for the ratio. The allowed overhead per
request is 10 % or 1 ms. The medians of the rounds are reported.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import multiprocessing
import socket
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Final

import uvloop

from benchmarks.harness.project import apply_project, file_of
from benchmarks.harness.report import machine, print_table
from tests.support.nodes.node_process import NodeProcess, node
from tests.support.rigs.access_broker_rig import one_step, put_rules, run

HOST: Final = "bank.localhost"
"""The name that sandboxed steps must resolve. Other steps use `localhost`, whose lookup is almost free."""
OPTIONS: Final = ("--allow-http", "--allow-localhost", "--slots", "1")
_PIECE: Final = bytes(1024 * 1024)


async def _answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Respond with as many bytes as the request path specifies."""
    with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.closing(writer):
        while True:
            size = int((await reader.readuntil(b"\r\n\r\n")).split()[1][1:])
            head = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n" % size
            for at in range(0, size, len(_PIECE)):
                writer.writelines((b"" if at else head, _PIECE[: size - at]))
                await writer.drain()


def _serve(listener: socket.socket) -> None:
    async def forever() -> None:
        await (await asyncio.start_server(_answer, sock=listener)).serve_forever()

    uvloop.run(forever())


def _timed_by_step(step_type: str, count: int, port: int, served: NodeProcess, host: str) -> float:
    found = run(served, "shop", one_step("it", step_type, host=host, port=port, count=count))
    assert found["status"] == "completed", found
    return float(found["final_output"])


def _http_step(count: int, port: int, served: NodeProcess, host: str) -> float:
    """Return the median duration of a whole execution, in seconds."""
    run(served, "fetch", one_step("it", "http", url=f"http://{host}:{port}/100"))
    took = []
    for _ in range(count):
        began = time.perf_counter()
        assert run(served, "fetch")["status"] == "completed"
        took.append(time.perf_counter() - began)
    return median(took)


def measure(rounds: int, requests: int, megabytes: int) -> list[tuple[str, Any]]:
    """Rows of the report."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        port = listener.getsockname()[1]
        server = multiprocessing.get_context("fork").Process(target=_serve, args=(listener,), daemon=True)
        server.start()
        stack.callback(server.kill)
        folders = [Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2)]
        direct, sandboxed = (stack.enter_context(node(each / "data", *OPTIONS)) for each in folders)
        for each in (direct, sandboxed):
            apply_project(each.address, steps=[file_of("benchmarks.door_steps")])
        # so that both have a policy
        put_rules(direct, 'permit (principal, action == Action::"secret", resource);')
        put_rules(
            sandboxed, f'permit (principal, action == Action::"connect", resource == Host::"{HOST}:{port}");'
        )

        def both(way: Callable[[NodeProcess, str], float]) -> list[float]:
            pairs = [(way(direct, "localhost"), way(sandboxed, HOST)) for _ in range(rounds + 1)]
            return [median(column) for column in zip(*pairs[1:], strict=True)]

        rows: list[tuple[str, Any]] = []
        for name, way in (
            ("urllib, a new connection, ms", partial(_timed_by_step, "request_anew", requests, port)),
            ("a connection that is kept, ms", partial(_timed_by_step, "request_again", requests, port)),
            ("an execution with an http step, ms", partial(_http_step, requests // 4, port)),
        ):
            without, through = (each * 1000 for each in both(way))
            is_kept = through - without <= max(1.0, without / 10)
            figures = f"direct {without:.2f}  by the door {through:.2f}  more {through - without:.2f}"
            rows.append((name, f"{figures}  {'within' if is_kept else 'BEYOND'} 10 % or 1 ms"))
        without, through = both(partial(_timed_by_step, "download", megabytes * 1_000_000, port))
        rows.append(
            ("a download, MB/s", f"direct {megabytes / without:.0f}  by the door {megabytes / through:.0f}")
        )
        return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--requests", type=int, default=200)
    parser.add_argument("--megabytes", type=int, default=500)
    given = parser.parse_args()
    print_table("machine", list(machine().items()))
    print_table("through the door", measure(given.rounds, given.requests, given.megabytes))


if __name__ == "__main__":
    main()
