"""A project whose steps pay, wait, compute and misbehave, and the functions that deploy and run it."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.support.servers.ledger import Behaviour, Ledger
from tests.waiting import DEADLINE_S, eventually
from thaiyyal import SyncClient

SOURCE = '''
import asyncio
import ctypes
import os
import random
import time
import urllib.request
from pathlib import Path
from urllib.request import Request, urlopen

from thaiyyal import step_type, workflow

LEAKED = []


def post(url, ctx):
    headers = {"Idempotency-Key": ctx.idempotency_key, "X-Node-Pid": str(os.getpid())}
    with urlopen(Request(url, b"", headers)) as response:
        response.read()


@step_type("charge", effect="write")
def charge(ctx, *, url: str) -> list:
    post(url, ctx)
    return [os.getpid(), os.getppid(), random.random()]


@step_type("charge_async", effect="write")
async def charge_async(ctx, *, url: str) -> int:
    await asyncio.to_thread(post, url, ctx)
    return os.getpid()


@step_type("report", effect="read")
def report(ctx, *, url: str, how: str) -> None:
    post(url, ctx)
    if how == "exit":
        os._exit(1)
    if how == "segfault":
        ctypes.string_at(0)
    while how == "leak":
        LEAKED.append(bytes(200_000_000))
    time.sleep(1000)


@step_type("stubborn", effect="read")
async def stubborn(*, note: str) -> None:
    Path(note).write_text(str(os.getpid()))
    while True:
        try:
            await asyncio.sleep(1000)
        except asyncio.CancelledError:
            pass


@step_type("stubborn_write", effect="write")
async def stubborn_write(*, note: str) -> None:
    await stubborn(note=note)


@step_type("find_proxy", effect="read")
def find_proxy(*, proxy: str) -> list:
    os.environ["ftp_proxy"] = proxy
    urlopen("data:,").close()
    return [each.proxies for each in urllib.request._opener.handlers if hasattr(each, "proxies")]


@step_type("block", effect="read")
async def block(ctx, *, url: str) -> None:
    post(url, ctx)


@step_type("block_often", effect="read")
async def block_often(*, note: str) -> None:
    await asyncio.sleep(1)
    Path(note).touch()
    time.sleep(0.3)


@step_type("compute", effect="write")
def compute(ctx, *, folder: str) -> None:
    """Record the start, and compute until the folder has a file named `end`."""
    with open(f"{folder}/started", "a") as started:
        print(ctx.execution_id, file=started)
    while not os.path.exists(f"{folder}/end"):
        ctx.heartbeat()
        sum(range(50_000))


@step_type("compute_repeatably", effect="read")
def compute_repeatably(ctx, *, folder: str) -> None:
    compute(ctx, folder=folder)


@workflow("trivial")
async def trivial(ctx) -> str:
    return "ok"


@workflow("impatient")
async def impatient(ctx, arguments: dict):
    async with asyncio.timeout(1):
        await ctx.call(report, **arguments)
'''
_CALLER = """

@workflow("{name}")
async def call_{name}(ctx, arguments: dict):
    return await ctx.with_policy({policy}).call({step}, **arguments)
"""
_CALLERS = {
    "pay": ("charge", "timeout_s=100"),
    "pay_async": ("charge_async", "timeout_s=100"),
    "pay_in_10_s": ("charge", "timeout_s=10"),
    "slow_report": ("report", "timeout_s=100"),
    "late_report": ("report", "timeout_s=1"),
    "stuck": ("stubborn", "timeout_s=1"),
    "stuck_write": ("stubborn_write", "timeout_s=1"),
    "proxied": ("find_proxy", "timeout_s=100"),
    "blocker": ("block", "timeout_s=100"),
    "frequent_blocker": ("block_often", "timeout_s=100"),
    "computation": ("compute", "timeout_s=100"),
    "repeatable_computation": ("compute_repeatably", "timeout_s=100"),
    "watched_computation": ("compute", "timeout_s=100, heartbeat_s=2"),
    "short_computation": ("compute", "timeout_s=2"),
}


def create_project(folder: Path, *, on_import: str = "") -> Path:
    """Create the project with `init`. `on_import` is code that runs when its steps are imported."""
    assert run_cli("init", str(folder)).returncode == 0
    callers = [
        _CALLER.format(name=name, step=step, policy=policy) for name, (step, policy) in _CALLERS.items()
    ]
    (folder / "workflows" / "faults.py").write_text("".join([SOURCE, *callers, on_import]))
    return folder


def apply(project: Path, node: NodeProcess) -> None:
    done = run_cli("apply", str(project), node=node, timeout_s=DEADLINE_S)
    assert done.returncode == 0, done.stdout + done.stderr


def start(client: SyncClient, workflow: str, **arguments: Any) -> str:
    return client.start(workflow_id=workflow, inputs={"arguments": arguments}).id


def start_payments(client: SyncClient, sink: Ledger, count: int, workflow: str = "pay") -> list[str]:
    """Start payments, and wait until all of them have sent a request, which hangs until `sink.answer_all`."""
    sink.behave, before = lambda attempt: Behaviour(hangs=attempt.name == "pay"), len(sink.of("pay"))
    ids = [start(client, workflow, url=sink.url("pay")) for _ in range(count)]
    eventually(
        lambda: len(sink.of("pay")) == before + count, what=f"{count} concurrent payments", timeout_s=60
    )
    return ids


def results_of(client: SyncClient, ids: Iterable[str]) -> list[Any]:
    """Wait for executions that must complete, and return their results."""
    ended = [eventually(partial(_unless_in_progress, client, id), what=f"the end of {id}") for id in ids]
    for each in ended:
        assert each.status == "completed", (each.status, each.error, list(client.history(each.id))[-3:])
    return [each.final_output for each in ended]


def _unless_in_progress(client: SyncClient, id: str) -> Any:
    execution = client.get(id)
    return None if execution.status in ("queued", "running", "waiting") else execution
