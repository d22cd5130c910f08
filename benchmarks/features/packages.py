"""Compares the cost of a step of an integration package with the same code under `--load`.

    python -m benchmarks.features.packages [--rounds 100]

One node gets alternating short bursts of each kind. The metric is the CPU time of the node and its runners.
The query is also reported with PostgreSQL's CPU time included. To measure the overhead on a node without
packages, run `python -m benchmarks.cost --against` with a checkout of 50ad16c.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import tempfile
from pathlib import Path
from typing import Any, Final

import uvloop

from benchmarks.cost import Variant, cpu_us
from benchmarks.harness.engine_run import WAIT_S
from benchmarks.harness.load_client import Load, post, send_request
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import children_of, descendants_of, machine, print_table
from node.identity.master_keys import new_key_text
from tests.packages.wheel_folders import wheels_of
from tests.support.samples.wheels import make_wheel
from tests.support.servers.postgres import postgres
from thaiyyal import Client

BURST: Final = 256
WARM_UP: Final = 5
EMPTY: Final = """
from thaiyyal import step_type

@step_type("hosted.empty", effect="write")
async def empty() -> int:
    return 2
"""
QUERY: Final = {
    "sql": "select oid::int, typname::text, typlen from pg_type where oid = %(id)s",
    "parameters": {"id": 23},
}


async def costs(rounds: int, folder: Path, fields: dict[str, Any]) -> list[tuple[str, str]]:
    """Measure each kind of step. `fields` configures a connection to PostgreSQL, which must be our only
    child process.
    """
    (server,) = children_of(os.getpid())
    steps = {
        "loaded.empty": {},
        "hosted.empty": {},
        "loaded.query": {**QUERY, "server": json.dumps(fields)},
        "postgres.query": {**QUERY, "connection": "db"},
    }
    key = folder / "master.key"
    key.touch(0o600)
    key.write_text(new_key_text(os.urandom(32)))
    options = ["--load", "benchmarks.package_steps", "--allow-localhost", "--master-key-file", str(key)]
    ours, both = ({name: Variant(Path()) for name in steps} for _ in range(2))
    rng = random.Random(1)
    async with running_nodes(nodes=1, data_parent=None, slots="1", options=options, steps=()) as node:
        await _prepare(node, folder, fields, steps)
        for round in range(-WARM_UP, rounds):
            for name in rng.sample(list(steps), len(steps)):
                request = post("/v1/executions", json.dumps({"workflow_id": name, "wait_s": WAIT_S}).encode())
                load = Load(
                    request,
                    statuses=(200,),
                    must_hold=b'"final_output":2' if "empty" in name else b'"status":"completed"',
                )
                before = _used(node.pids[0], server)
                await load.run(node.host, node.port, in_flight=48, requests=BURST)
                spent = [(b - a) / BURST for a, b in zip(before, _used(node.pids[0], server), strict=True)]
                if round >= 0:
                    ours[name].costs.append(spent[:2])
                    both[name].costs.append(spent)
    return [
        *[(f"{name}: node + runners + server", str(each)) for name, each in both.items()],
        ("an empty step", ours["hosted.empty"].ratio_to(ours["loaded.empty"])),
        ("a query", ours["postgres.query"].ratio_to(ours["loaded.query"])),
        ("a query, with the server", both["postgres.query"].ratio_to(both["loaded.query"])),
    ]


def _used(node: int, server: int) -> list[float]:
    used = [cpu_us(node), 0.0, 0.0]
    for place, parent in ((1, node), (2, server)):
        for pid in descendants_of(parent):
            with contextlib.suppress(OSError):  # it has just ended
                used[place] += cpu_us(pid)
    return used


async def _prepare(node: Node, folder: Path, fields: dict[str, Any], steps: dict[str, Any]) -> None:
    async with Client(f"{node.host}:{node.port}") as client:
        await client.packages.add([make_wheel(folder, "hosted", EMPTY)])
        await client.packages.add(sorted(wheels_of("postgres", folder).iterdir()))
        await client.connections.set("db", fields, type="postgres")
    for name, data in steps.items():
        workflow = {"language": 2, "nodes": [{"id": "it", "type": name, "data": data}], "edges": []}
        request = post("/v1/workflows", json.dumps({"id": name, "workflow": workflow}).encode())
        status, answer = await send_request(node.host, node.port, request)
        assert status < 300, answer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=100)
    rounds = parser.parse_args().rounds
    with postgres() as server, tempfile.TemporaryDirectory() as folder:
        fields = {name: getattr(server, name) for name in ("port", "user", "password", "database")}
        rows = uvloop.run(costs(rounds, Path(folder), {"host": "127.0.0.1", "tls": "off", **fields}))
    print_table("Steps of packages", [*rows, ("machine", machine())])


if __name__ == "__main__":
    main()
