"""Thaiyyal Node, started the same way as in the other benchmarks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import replace
from importlib.metadata import version
from pathlib import Path

from benchmarks.harness.code_workloads import CODE_WORKLOADS, deploy_code
from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import post
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.workloads import (
    Workload,
    effectful_chain,
    fan_out,
    one_task,
    pure_chain,
    start_body,
    waiting,
)
from benchmarks.peers.systems import Call, RunningSystem, System

WORKLOADS = {
    workload.name: workload
    for workload in (f(2) for f in (one_task, effectful_chain, pure_chain, fan_out, waiting))
}


def _call(workload: Workload) -> Call:
    wait_s = 0 if workload.name == "w4" else WAIT_S
    return Call(post("/v1/executions", start_body(workload, wait_s=wait_s)), workload.holds)


def _start(
    nodes: int, *, is_code: bool = False
) -> Callable[[Path, Path], AbstractAsyncContextManager[RunningSystem]]:
    @asynccontextmanager
    async def start(_: Path, data: Path) -> AsyncIterator[RunningSystem]:
        slots = "auto" if nodes == 1 else "1"
        async with running_nodes(nodes=nodes, data_parent=data, slots=slots) as node:
            for workload in WORKLOADS.values():
                await register(node, workload)
            if is_code:
                await deploy_code(node)
            groups = node.groups()
            yield RunningSystem(node.host, node.port, {"nodes": node.pids, "runners": groups["runners"]})

    return start


CALLS = {name: _call(workload) for name, workload in WORKLOADS.items()}
SYSTEMS = [
    System(
        name="thaiyyal",
        title="Thaiyyal Node",
        version=version("thaiyyal-node"),
        durability="fdatasync before each answer",
        processes="1 node, 2 runners",
        calls=CALLS,
        start=_start(1),
    ),
    System(
        name="thaiyyal-3",
        title="Thaiyyal Node",
        version=version("thaiyyal-node"),
        durability="fdatasync on 2 of 3 nodes before each answer; mutual TLS",
        processes="3 nodes, a runner each",
        calls=CALLS,
        start=_start(3),
        nodes=3,
    ),
]
CODE_SYSTEMS = [
    replace(
        each,
        name=each.name.replace("thaiyyal", "thaiyyal-code"),
        title="Thaiyyal Node, as code",
        processes=f"{each.processes}, and {'1 host process' if each.nodes == 1 else 'a host process each'}",
        calls={name: _call(workload) for name, workload in CODE_WORKLOADS.items()},
        start=_start(each.nodes, is_code=True),
    )
    for each in SYSTEMS
]
