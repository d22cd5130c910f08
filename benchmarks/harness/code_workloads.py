"""Deploys the workflow functions of `code_app.py`, and describes them as workloads."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from benchmarks.harness.node_under_test import Node
from benchmarks.harness.project import apply_project
from benchmarks.harness.workloads import CHAIN, FAN_OUT, Workload


def code_workloads(kind: str) -> dict[str, Workload]:
    """Return W2 and W3 as functions. `kind` is `code` for async steps, `code-sync` or `code-secret`."""
    return {
        "w2": Workload(f"w2-{kind}", "W2 as code", {}, CHAIN, b'"final_output":11'),
        "w3": Workload(f"w3-{kind}", "W3 as code", {}, FAN_OUT, b'"final_output":[2,2,'),
    }


CODE_WORKLOADS: Final = code_workloads("code")
SECRET: Final = "BENCH_TOKEN"
"""The secret that the steps of `code-secret` read."""


async def deploy_code(node: Node) -> None:
    """Apply the functions as a project of their own."""
    files = [Path(__file__).with_name("code_app.py")]
    await asyncio.to_thread(
        apply_project, f"{node.host}:{node.port}", steps=(), workflows=files, name="code-bench"
    )
