"""Runs one measurement against a node: warm-up, load, and report. Every `w*.py` benchmark uses this module."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import Any, Final
from urllib.parse import urlsplit

import uvloop

from benchmarks.harness.backlogs import record_peaks
from benchmarks.harness.load_client import Load, UnexpectedResponse, post, send_request
from benchmarks.harness.node_under_test import Node, NodeFailed, deploy_steps, running_nodes
from benchmarks.harness.report import CpuMeter, latency_figures, machine, print_table, write_json
from benchmarks.harness.workloads import Workload, batch_body, registration, start_body

WAIT_S: Final = 60.0
WARM_UP_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class Options:
    """The command-line options of a benchmark."""

    nodes: int
    ask: str
    url: str | None
    seconds: float
    in_flight: int
    batch: int
    language: int
    slots: str | None
    json: Path | None
    data_parent: Path | None
    start: list[str]


def options_of(description: str, *, in_flight: int = 64, seconds: float = 10.0) -> Options:
    """Read the command line of a benchmark."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=1, help="voters in the cluster")
    parser.add_argument(
        "--ask",
        choices=["leader", "follower"],
        default="leader",
        help="which node of a cluster gets the load",
    )
    parser.add_argument("--url", help="a running node, to which the steps are deployed")
    parser.add_argument("--seconds", type=float, default=seconds, help="length of the measured part")
    parser.add_argument("--in-flight", type=int, default=in_flight, help="requests under way at once")
    parser.add_argument("--batch", type=int, default=0, metavar="N", help="start N executions per request")
    parser.add_argument("--language", type=int, choices=[1, 2], default=2, help="language level")
    parser.add_argument(
        "--slots",
        help="runners of each node; auto (one per core) for one node, 1 in a cluster on one machine",
    )
    parser.add_argument("--json", type=Path, help="write the figures to this file")
    parser.add_argument("--data-parent", type=Path, help="where the node's data directory is made")
    parser.add_argument(
        "--start",
        action="append",
        default=[],
        metavar="OPTION",
        help="one more of `start`, as --start=--insecure",
    )
    return Options(**vars(parser.parse_args()))


def run(options: Options, measure: Callable[[Options, Node], Awaitable[dict[str, Any]]], title: str) -> None:
    """Start a node, measure, and report. Exit with status 1 if an error invalidates the results."""
    try:
        report = uvloop.run(_with_node(options, measure))
    except (UnexpectedResponse, NodeFailed, OSError) as error:
        raise SystemExit(f"{title}: {error}") from None
    nodes = "1 node" if options.nodes == 1 else f"{options.nodes} nodes, load at a {options.ask}"
    print_table(f"{title}, {nodes}", list(report.items()))
    if options.json is not None:
        write_json(options.json, {"benchmark": title, "nodes": options.nodes, "asked": options.ask, **report})


async def _with_node(
    options: Options, measure: Callable[[Options, Node], Awaitable[dict[str, Any]]]
) -> dict[str, Any]:
    async with _node(options) as node:
        report = await measure(options, node)
        at = machine() | ({} if node.pids else {"python_of_nodes": "that of --url"})
        return {**report, "node_started_s": round(node.started_s, 2), "machine": at}


@asynccontextmanager
async def _node(options: Options) -> AsyncIterator[Node]:
    if options.url is not None:
        address = urlsplit(options.url)
        node = Node(address.hostname or "127.0.0.1", address.port or 80, (), 0.0)
        await deploy_steps(node)
        yield node
        return
    slots = options.slots or ("auto" if options.nodes == 1 else "1")
    async with running_nodes(
        nodes=options.nodes,
        data_parent=options.data_parent,
        slots=slots,
        ask=options.ask,
        options=options.start,
    ) as node:
        yield node


async def register(node: Node, workload: Workload) -> None:
    """Register the workload's workflow. Raises `UnexpectedResponse` if the node rejects it."""
    status, body = await send_request(node.host, node.port, post("/v1/workflows", registration(workload)))
    if status not in (200, 201):
        raise UnexpectedResponse(f"registering {workload.name}: status {status}: {body[:1000].decode()}")


def load_of(workload: Workload, options: Options) -> Load:
    """The requests of a workload, one execution each or a batch."""
    if options.batch:
        body = batch_body(workload, options.batch, wait_s=WAIT_S)
        request = post("/v1/executions:batch", body)
        return Load(request, statuses=(200,), must_hold=workload.holds, times=options.batch)
    request = post("/v1/executions", start_body(workload, wait_s=WAIT_S))
    return Load(request, statuses=(200,), must_hold=workload.holds)


async def throughput(workload: Workload, options: Options, node: Node) -> dict[str, Any]:
    """Measure closed-loop throughput: each client starts an execution as soon as its last one has finished."""
    await register(node, workload)
    await load_of(workload, options).run(node.host, node.port, in_flight=options.in_flight, seconds=WARM_UP_S)
    load = load_of(workload, options)
    meter = CpuMeter(node.groups())
    minutes: list[dict[str, int]] = []
    sampling = asyncio.create_task(record_peaks(node, minutes))
    seconds = await load.run(node.host, node.port, in_flight=options.in_flight, seconds=options.seconds)
    if not sampling.cancel():
        sampling.result()
    executions = len(load.latencies) * max(1, options.batch)
    report: dict[str, Any] = {"executions_per_s": round(executions / seconds, 1)}
    if workload.tasks:
        report["tasks_per_s"] = round(executions * workload.tasks / seconds, 1)
    return report | {
        "executions": executions,
        "seconds": round(seconds, 2),
        "in_flight": options.in_flight,
        "batch": options.batch,
        "latency": latency_figures(load.latencies),
        **meter.figures(seconds),
        **{f"peaks in minute {number}": peaks for number, peaks in enumerate(minutes, 1) if peaks},
    }


async def latency_at_idle(
    workload: Workload, options: Options, node: Node, *, pause_s: float
) -> dict[str, Any]:
    """Measure the latency of sequential executions, with a pause between them that lets the node go idle."""
    await register(node, workload)
    await load_of(workload, options).run(node.host, node.port, in_flight=1, requests=50)
    meter = CpuMeter(node.groups())
    started = perf_counter()
    latencies: list[float] = []
    load = load_of(workload, options)
    while perf_counter() - started < options.seconds:
        await load.run(node.host, node.port, in_flight=1, requests=1)
        await asyncio.sleep(pause_s)
    latencies = load.latencies
    return {
        "executions": len(latencies),
        "pause_s": pause_s,
        "latency": latency_figures(latencies),
        **meter.figures(perf_counter() - started),
    }


async def many_waiting(
    workload: Workload, options: Options, node: Node, *, executions: int
) -> dict[str, Any]:
    """Start many waiting executions and measure the node's resource use."""
    await register(node, workload)
    request = post("/v1/executions", start_body(workload, wait_s=0))
    meter = CpuMeter(node.groups())
    load = Load(request, statuses=(200, 202), must_hold=workload.holds)
    seconds = await load.run(node.host, node.port, in_flight=options.in_flight, requests=executions)
    figures = meter.figures(seconds)
    idle = CpuMeter(node.groups())
    await asyncio.sleep(3.0)
    return {
        "waiting": executions,
        "starts_per_s": round(executions / seconds, 1),
        "seconds": round(seconds, 2),
        "in_flight": options.in_flight,
        "start_latency": latency_figures(load.latencies),
        **figures,
        "then_idle": idle.figures(3.0),
    }
