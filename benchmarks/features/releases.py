"""Measures the overhead of labels and canary releases on W1, and the error rate of canary analysis.

    python -m benchmarks.features.releases [--rounds 300]   CPU time, compared with starts by number
    python -m benchmarks.features.releases --judge          verdicts on simulated executions

One node gets alternating short bursts of each kind, as in access_policies.py. To measure what labels add to every
start, including starts by version number, run `python -m benchmarks.cost --against` with a checkout of 7ae601b.
"""

from __future__ import annotations

import argparse
import json
import random
from collections import Counter
from pathlib import Path
from statistics import median
from typing import Any, Final

import uvloop
from msgspec.structs import replace

from benchmarks.cost import Variant, cpu_us
from benchmarks.harness.engine_run import WAIT_S
from benchmarks.harness.load_client import Load, get, post, send_request
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import one_task
from node.coordinator.state.resources.releases import SHARE_SCALE, CanaryRelease, OutcomeTally, ReleaseTerms
from node.features.workflows.releases import canary_analysis

W1: Final = one_task(2)
BURST: Final = 128
WARM_UP: Final = 10
KINDS: Final[dict[str, dict[str, Any]]] = {
    "by number": {"workflow_id": "plain", "version": 1},
    "by live": {"workflow_id": "plain"},
    "by a label of one's own": {"workflow_id": "plain@staging"},
    "in a release, 25 %": {"workflow_id": "drawn"},
    "in a release by a key": {"workflow_id": "keyed"},
}


async def costs(rounds: int) -> list[tuple[str, str]]:
    """Return the cost of each kind of start relative to a start by version number."""
    found, rng = {name: Variant(Path()) for name in KINDS}, random.Random(1)
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        await _prepare(node)
        for round in range(-WARM_UP, rounds):
            for name in rng.sample(list(KINDS), len(KINDS)):
                body = {**KINDS[name], "inputs": {"customer": f"c{round}"}, "wait_s": WAIT_S}
                load = Load(_post("/v1/executions", body), statuses=(200,), must_hold=W1.holds)
                before = cpu_us(node.pids[0])
                await load.run(node.host, node.port, in_flight=32, requests=BURST)
                if round >= 0:
                    found[name].costs.append([(cpu_us(node.pids[0]) - before) / BURST])
        release = (await _json(node, get("/v1/workflows/drawn/labels")))["release"]
        assert release["old"]["judged"] + release["new"]["judged"] == (rounds + WARM_UP) * BURST, release
    base = found.pop("by number")
    return [("by number", str(base)), *[(name, each.ratio_to(base)) for name, each in found.items()]]


async def _prepare(node: Node) -> None:
    for id in ("plain", "drawn", "keyed"):
        for number in (1, 2):
            body = {"id": id, "workflow": {**W1.payload, "name": str(number)}, "hold": number > 1}
            await _json(node, _post("/v1/workflows", body))
    await _json(node, b"PUT" + _post("/v1/workflows/plain/labels/staging", {"version": 1})[4:])
    for id, key in (("drawn", None), ("keyed", "inputs.customer")):
        await _json(
            node,
            _post(
                f"/v1/workflows/{id}/release", {"version": 2, "steps": [25], "every_s": 86_400, "by_key": key}
            ),
        )


def _post(path: str, body: object) -> bytes:
    return post(path, json.dumps(body).encode())


async def _json(node: Node, request: bytes) -> Any:
    status, answer = await send_request(node.host, node.port, request)
    assert status < 300, answer
    return json.loads(answer)


def verdicts(releases: int = 300) -> list[tuple[str, str]]:
    """Simulate releases at 5 %, 25 %, and 100 % for 15 minutes each, with one start per second for up to
    three hours.
    """
    rng, rows = random.Random(1), []
    for old, new in ((0, 0), (0.01, 0.01), (0.05, 0.05), (0.01, 0.05), (0.01, 0.2), (0.01, 1)):
        ends = [_simulate_release(rng, old, new) for _ in range(releases)]
        counts = sorted(Counter(action or "waits" for action, _ in ends).items())
        summary = ", ".join(f"{action} {count / releases:.0%}" for action, count in counts)
        rows.append(
            (
                f"{old:.0%} bad, then {new:.0%}",
                f"{summary}; {median(bad for _, bad in ends):g} bad ones by then",
            )
        )
    return rows


def _simulate_release(rng: random.Random, *rates: float) -> tuple[str, int]:
    bad = sum(rng.random() < rates[0] for _ in range(1000))
    release = CanaryRelease(
        1,
        "live",
        1,
        2,
        ReleaseTerms((500, 2500, SHARE_SCALE), 900, 30),
        0,
        "",
        "",
        OutcomeTally(1000 - bad, bad),
        0,
    )
    old, new = sides = OutcomeTally(), OutcomeTally()
    for now in range(3 * 3600):
        side = rng.randrange(SHARE_SCALE) < release.share
        sides[side].add_outcome("failed" if rng.random() < rates[side] else "completed", 0, 0)
        action = canary_analysis.verdict(
            release, canary_analysis.baseline_tally(release, old), new, now, now
        ).action
        if action == canary_analysis.GROW:
            release = replace(release, step=release.step + 1, since=now)
        elif action:
            return action, new.bad
    return "", new.bad


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=300)
    parser.add_argument("--judge", action="store_true", help="verdicts on made-up executions")
    arguments = parser.parse_args()
    rows = verdicts() if arguments.judge else uvloop.run(costs(arguments.rounds))
    print_table("Labels and releases", [*rows, ("machine", machine())])


if __name__ == "__main__":
    main()
