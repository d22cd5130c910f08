"""Compares the CPU time of replaying executions with that of running them, and measures replay memory.

    python -m benchmarks.features.replay [--count 1000] [--only order]

The cost of running covers the node and its runners, but not the load client or the mock HTTP service. The cost of
replaying covers the command, its child processes, their startup, and the node's work for it.

The exit status is 1 if replaying the order workflow takes more than three times the CPU time, or if memory grows by
more than 10 % with three times as many executions.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import resource
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

import uvloop
from aiohttp import web

from benchmarks.harness.node_source import ROOT
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import children_of, machine, print_table
from benchmarks.harness.workloads import one_task
from thaiyyal import Client

RATIO_MAX: Final = 3.0
GROWTH_MAX: Final = 1.1
SCALE_FACTOR: Final = 3
"""The memory check repeats the replay with this many times the executions."""
MODULES: Final = ("benchmarks.steps", "benchmarks.replay_steps")
_IN_FLIGHT: Final = 16


def order(shop: str, *, above: float) -> dict[str, Any]:
    """Six steps: two requests, a Python function, a wait, and two that only compute."""
    charge = {"method": "POST", "url": f"{shop}/charges"}
    charge |= {"body": {"amount": "{{ node.discount.total }}", "customer": "{{ inputs.customer }}"}}  # type: ignore[dict-item]
    steps = {
        "article": ("http", {"url": shop + "/articles/{{ inputs.article }}"}),
        "basket": ("set", {"values": {"total": "{{ input.price * inputs.count }}"}}),
        "discount": ("discounted", {"total": "{{ input.total }}", "above": above}),
        "cool_off": ("delay", {"duration": "10ms"}),
        "charge": ("http", charge),
        "receipt": (
            "set",
            {"values": {"charge": "{{ input.id }}", "total": "{{ node.discount.total }}"}},
        ),
    }
    return {
        "language": 2,
        "workflow_id": "order",
        "nodes": [{"id": id, "type": kind, "data": data} for id, (kind, data) in steps.items()],
        "edges": [
            {"source": one, "target": other} for one, other in zip(steps, list(steps)[1:], strict=False)
        ],
    }


def _inputs_of_order(number: int) -> dict[str, Any]:
    return {
        "article": number % 7,
        "count": 30 if number % 100 == 0 else 1 + number % 3,
        "customer": f"c{number}",
    }


class ReplayResult(NamedTuple):
    """The result of one replay command. `memory` is the peak of (the command, its largest child process)."""

    cpu_s: float
    node_cpu_s: float
    memory: tuple[int, int]
    outcomes: dict[str, int]


@contextlib.asynccontextmanager
async def _shop() -> AsyncIterator[tuple[str, Callable[[], int]]]:
    """Run a mock shop service. Yield its URL and a function that returns its request count."""
    count = 0

    async def answer(request: web.BaseRequest) -> web.Response:
        nonlocal count
        count += 1
        await request.read()
        return web.json_response({"id": f"ch_{count}", "price": 4, "name": "Notebook A5", "in_stock": True})

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}", lambda: count
    finally:
        await runner.cleanup()


def _cpu_s(pid: int) -> float:
    """Return the CPU time of a process and all its descendants, including those that have exited."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK") + sum(map(_cpu_s, children_of(pid)))


def _peak_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024


async def _settled_cpu_s(node: Node) -> float:
    """Return the node's CPU time after giving it time to write its history."""
    await asyncio.sleep(2)
    return _cpu_s(node.pids[0])


async def _run(client: Client, id: str, count: int, inputs: Callable[[int], Any]) -> None:
    numbers = iter(range(count))

    async def one_by_one() -> None:
        for number in numbers:
            ended = await client.run(workflow_id=id, inputs=inputs(number))
            assert ended.status == "completed", ended.error

    await asyncio.gather(*(one_by_one() for _ in range(_IN_FLIGHT)))


async def _replay(node: Node, changed: Path, count: int) -> ReplayResult:
    def used_s() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before_s, node_before_s, memory = used_s(), _cpu_s(node.pids[0]), (0, 0)
    with tempfile.TemporaryFile() as output:
        command = await asyncio.create_subprocess_exec(
            *(
                sys.executable,
                "-m",
                "cli.main",
                "debug",
                "replay",
                "--node",
                f"{node.host}:{node.port}",
                "--json",
            ),
            *("--last", str(count), "--with", str(changed), *(f"--load={each}" for each in MODULES)),
            cwd=ROOT,
            stdout=output,
        )
        while command.returncode is None:
            with contextlib.suppress(OSError, IndexError):  # it has just ended
                peaks = map(_peak_bytes, children_of(command.pid))
                memory = max(memory[0], _peak_bytes(command.pid)), max([memory[1], *peaks])
            await asyncio.sleep(0.1)
        output.seek(0)
        summary = json.load(output)["summary"]
    outcomes = {name: each for name, each in summary["outcomes"].items() if each}
    assert summary["executions"] == count, summary
    assert outcomes.keys() <= {"same", "other_result", "asks_otherwise"}, summary
    return ReplayResult(used_s() - before_s, await _settled_cpu_s(node) - node_before_s, memory, outcomes)


async def measure(name: str, count: int) -> tuple[list[tuple[str, str]], float, float]:
    """Return (report rows, CPU time ratio, memory ratio)."""
    options = ("--allow-http", "--allow-localhost")
    async with (
        _shop() as (shop, requests),
        running_nodes(nodes=1, data_parent=None, options=options, steps=MODULES) as node,
        Client(f"{node.host}:{node.port}") as client,
    ):
        is_order = name == "order"
        inputs = _inputs_of_order if is_order else lambda _: None
        then, now = [order(shop, above=above) if is_order else one_task(2).payload for above in (500, 100)]
        id = (await client.register_workflow(then)).id
        await _run(client, id, 50, inputs)  # warm-up: compiles the plan and starts the runners
        before_s = await _settled_cpu_s(node)
        await _run(client, id, count, inputs)
        ran_s = await _settled_cpu_s(node) - before_s
        with tempfile.TemporaryDirectory() as folder:
            changed = Path(folder, "changed.json")
            changed.write_text(json.dumps(now))
            sent = requests()
            few = await _replay(node, changed, count)
            assert requests() == sent, "a replay has sent a request"
            await _run(client, id, count * (SCALE_FACTOR - 1), inputs)
            many = await _replay(node, changed, count * SCALE_FACTOR)
    ratio = (few.cpu_s + few.node_cpu_s) / ran_s
    further_s = (many.cpu_s + many.node_cpu_s - few.cpu_s - few.node_cpu_s) / (SCALE_FACTOR - 1)
    megabytes = [" and ".join(f"{size / 1e6:.0f}" for size in each.memory) for each in (few, many)]
    rows = [
        (f"{name}: running {count:,}", f"{ran_s:.2f} s"),
        (f"{name}: replaying them: the command; the node", f"{few.cpu_s:.2f} s; {few.node_cpu_s:.2f} s"),
        (f"{name}: times the running; each further {count:,}", f"{ratio:.2f}; {further_s / ran_s:.2f}"),
        (f"{name}: outcomes", ", ".join(f"{each:,} {outcome}" for outcome, each in few.outcomes.items())),
        (
            f"{name}: MB of the command and a process",
            f"{megabytes[0]}; for {count * SCALE_FACTOR:,}: {megabytes[1]}",
        ),
    ]
    return rows, ratio, sum(many.memory) / sum(few.memory)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--count", type=int, default=1000, choices=range(1, 10_001), metavar="N")
    parser.add_argument("--only", choices=("order", "W1"))
    chosen = parser.parse_args()
    rows: list[tuple[str, Any]] = [("machine", machine())]
    found = {}
    for name in [chosen.only] if chosen.only else ["order", "W1"]:
        more, *found[name] = uvloop.run(measure(name, chosen.count))
        rows += more
    print_table("Replay", rows)
    if "order" not in found:
        return 0
    ratio, growth = found["order"]
    holds = ratio <= RATIO_MAX and growth <= GROWTH_MAX
    print(
        f"{'holds' if holds else 'DOES NOT HOLD'}: {ratio:.2f} times the processor time (at most {RATIO_MAX:g}); "
        f"{growth:.2f} times the memory for {SCALE_FACTOR} times the executions"
    )
    return 0 if holds else 1


if __name__ == "__main__":
    sys.exit(main())
