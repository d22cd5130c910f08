"""Deploys the workflow functions of `code_app.py`, and describes them as workloads."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Final

from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import CHAIN, FAN_OUT, Workload
from node.features.integrations.sources.bundled_wheels import write_steps_wheel
from thaiyyal import Client

CODE_WORKLOADS: Final = {
    "w2": Workload("w2-code", "W2 as code", {}, CHAIN, b'"final_output":11'),
    "w3": Workload("w3-code", "W3 as code", {}, FAN_OUT, b'"final_output":[2,2,'),
}
_PACKAGE: Final = "code-benchmark"


async def deploy_code(node: Node) -> None:
    """Add the functions to the cluster, and register their workflows."""
    files = {"code_app.py": Path(__file__).with_name("code_app.py").read_bytes()}
    async with Client(f"{node.host}:{node.port}") as client:
        with tempfile.TemporaryDirectory() as folder:
            wheel = write_steps_wheel(
                Path(folder), _PACKAGE, "1", summary="", files=files, modules=["code_app"]
            )
            await client.packages.add([wheel], name=_PACKAGE)
        described = (await client.packages.get(_PACKAGE)).described or {}
        for each in described["workflows"].values():
            await client.register_workflow(each["definition"] | {"packages": {_PACKAGE: "1"}})
