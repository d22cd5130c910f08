"""The steps of a project that `apply` has sent: merged tasks, `resources`, cost and budgets."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import chdir
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests.features.project.test_apply import write
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(240)

STEPS = """
import asyncio, os, time
from thaiyyal import StepContext, step_type

@step_type("key", effect="pure")
def key(keys: list[str] | None, ctx: StepContext) -> list[str]:
    return [*(keys or []), ctx.idempotency_key]

@step_type("await_key", effect="pure")
async def await_key(keys: list[str] | None, ctx: StepContext) -> list[str]:
    await asyncio.sleep(0)
    return [*(keys or []), ctx.idempotency_key]

@step_type("write_key", effect="write")
async def write_key(keys: list[str], ctx: StepContext) -> list[str]:
    return [*keys, ctx.idempotency_key]

@step_type("peek", effect="pure")
def peek(seen: list | None, ctx: StepContext) -> list:
    return [*(seen or []), ctx.heartbeat_details]

@step_type("resume", effect="pure")
def resume(seen: list | None, ctx: StepContext) -> list:
    if ctx.heartbeat_details is None:
        ctx.heartbeat(7)
        time.sleep(0.2)
        os._exit(1)
    return [*(seen or []), ctx.heartbeat_details]

@step_type("sleep", effect="read")
def sleep() -> float:
    started = time.monotonic()
    time.sleep(1)
    return time.monotonic() - started

@step_type("compute", effect="read")
async def compute() -> float:
    started = time.thread_time()
    while time.thread_time() - started < 0.5:
        until = time.thread_time() + 0.002
        while time.thread_time() < until:
            pass
        await asyncio.sleep(0.004)
    return time.thread_time() - started

@step_type("occupy", effect="read")
async def occupy() -> int:
    data = b"x" * (400 << 20)
    await asyncio.sleep(30)
    return len(data)
"""
CODE = """
import asyncio, importlib.util, mmap, os, time
from thaiyyal import *

@step_type("finds", effect="read")
def finds(name: str) -> bool:
    return importlib.util.find_spec(name) is not None

@workflow("library")
async def library(ctx: WorkflowContext, name: str) -> bool:
    return await ctx.call(finds, name=name)

@step_type("misbehave", effect="write")
async def misbehave(how: str) -> int:
    if how == "cancels_itself":
        raise asyncio.CancelledError
    if how == "hangs":
        await asyncio.gather(*(asyncio.to_thread(time.sleep, 600) for _ in range(100)))
    await asyncio.sleep(0.3)
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()
    return 0

@step_type("pay", effect="write")
async def pay() -> int:
    for _ in range(6):
        await asyncio.gather(asyncio.to_thread(time.sleep, 0.1), asyncio.sleep(0.1))
    return os.getpid()

@workflow("beside")
async def beside(ctx: WorkflowContext, how: str) -> list:
    async def bad() -> str:
        try:
            return str(await ctx.with_policy(timeout_s=1, retry={"max_attempts": 1}).call(misbehave, how=how))
        except CallFailed as error:
            return error.code

    good = ctx.with_policy(timeout_s=10, retry={"max_attempts": 1})
    outcome, pid = await asyncio.gather(bad(), good.call(pay))
    return [outcome, pid == await good.call(pay)]

@step_type("allocate", effect="pure")
def allocate() -> int:
    return len(mmap.mmap(-1, 2500 << 20))  # More than the address space of a shared runner.

@workflow("heavy")
async def heavy(ctx: WorkflowContext, reserves: bool) -> int:
    if reserves:
        return await ctx.with_policy(resources={"memory": "4GiB"}).call(allocate)
    return await ctx.call(allocate)
"""


def chain(*types: str, **more: Any) -> dict[str, Any]:
    nodes = [{"id": f"s{at}", "type": each, **more} for at, each in enumerate(types)]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    return {"language": 2, "nodes": nodes, "edges": edges}


KEYS = chain("key", "await_key", "key", "write_key")


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("shop")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, folder: Path) -> Iterator[EmbeddedNode]:
    """Return a node with the project, on which a slot costs 1 EUR per second."""
    options = "--slots", "2", "--resources", "cpu=2,memory=6GiB"
    with embedded_node(tmp_path_factory.mktemp("node") / "data", *options) as running:
        running.request("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": [{"per_hour": "7200"}]})
        with chdir(folder):
            write(
                {
                    "thaiyyal.toml": 'name = "shop"',
                    "steps/all.py": STEPS,
                    "workflows/heavy.py": CODE,
                    "workflows/keys.json": KEYS,
                    "workflows/resume_first.json": chain("resume", "peek"),
                    "workflows/resume_last.json": chain("peek", "resume"),
                    "workflows/sleep.json": chain("sleep"),
                    "workflows/compute.json": chain("compute"),
                    "workflows/occupy.json": chain("occupy", policy={"resources": {"memory": "150MiB"}}),
                }
            )
        cli(running, "apply", str(folder))
        yield running


def cli(node: EmbeddedNode, *words: str) -> str:
    done = node.cli(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def run(node: EmbeddedNode, id: str, **inputs: Any) -> Any:
    started = node.request("POST", "/v1/executions", {"workflow_id": id, "inputs": inputs})
    with node.client() as client:
        eventually(lambda: client.get(started["id"]).status in ("completed", "failed"), what="its end")
    return node.request("GET", f"/v1/executions/{started['id']}")


def test_consecutive_pure_steps_are_one_task_and_a_write_is_another(node: EmbeddedNode) -> None:
    *pure, written = run(node, "keys")["final_output"]
    assert pure == [pure[0]] * 3
    assert written != pure[0]


def test_a_workflow_with_merged_steps_equals_its_file(node: EmbeddedNode, folder: Path) -> None:
    before = node.request("GET", "/v1/workflows/keys")
    cli(node, "apply", str(folder))
    cli(node, "plan", str(folder), "--check")
    again = node.request("POST", "/v1/workflows", {"id": "keys", "workflow": before["workflow"]})
    assert (again["version"], again["hash"]) == (1, before["hash"])


def test_a_merged_version_keeps_its_segments_if_it_is_sent_without_the_mark(node: EmbeddedNode) -> None:
    with node.client() as client:
        client.register_workflow(KEYS, workflow_id="again")
        pins = json.dumps(client.get_workflow("again").payload["packages"], separators=(",", ":"))
    body = f'{{"id": "again", "workflow": {{ "packages":{pins},{json.dumps(KEYS)[1:]}}}'
    headers = {"Content-Type": "application/json", **node.headers}
    with urlopen(Request(f"{node.address}/v1/workflows", body.encode(), headers)) as response:
        assert json.load(response)["version"] == 1
    assert len(set(run(node, "again")["final_output"])) == 2


def test_a_merged_step_resumes_only_from_its_own_heartbeat(node: EmbeddedNode) -> None:
    assert run(node, "resume_first")["final_output"] == [7, None]
    assert run(node, "resume_last")["final_output"] == [None, 7]


def test_a_call_of_a_code_workflow_gets_the_memory_that_it_reserves(node: EmbeddedNode) -> None:
    assert run(node, "heavy", reserves=False)["status"] == "failed"
    assert run(node, "heavy", reserves=True).get("final_output") == 2500 << 20


def test_a_call_of_a_code_workflow_does_not_see_the_libraries_of_the_node(node: EmbeddedNode) -> None:
    assert run(node, "library", name="yaml")["final_output"] is False


@pytest.mark.parametrize(
    ("how", "outcome", "may_keep_runner"),
    [
        ("cancels_all", "0", True),
        ("cancels_itself", "step_failed", True),
        ("hangs", "timeout", False),
    ],
)
def test_an_async_step_does_not_harm_the_write_beside_it(
    node: EmbeddedNode, how: str, outcome: str, may_keep_runner: bool
) -> None:
    ended = run(node, "beside", how=how)
    assert ended.get("final_output", [None])[0] == outcome, ended
    assert may_keep_runner or not ended["final_output"][1]


def test_a_step_that_exceeds_its_reservation_is_killed(node: EmbeddedNode) -> None:
    assert run(node, "occupy")["error"]["code"] == "out_of_memory"


@pytest.mark.parametrize("id", ["sleep", "compute"])
def test_a_step_costs_the_time_that_it_occupies_a_slot_and_uses_up_a_budget(
    node: EmbeddedNode, id: str
) -> None:
    """A synchronous step occupies its slot while it waits, and an async step only while it computes."""
    budget = f"/v1/cost/budgets/default:month:{id}"
    node.request("PUT", budget, {"amount": "0.4"})
    eventually(lambda: node.request("GET", "/v1/cost")["lines"], what="the node's price")
    seconds = run(node, id)["final_output"]
    eventually(lambda: node.request("GET", budget)["state"] == "used_up", what="the budget to be used up")
    assert float(node.request("GET", budget)["spent"]) == pytest.approx(seconds, rel=0.25)
    held = node.request("POST", "/v1/executions", {"workflow_id": id})["id"]
    assert f"default:month:{id}" in json.dumps(node.request("GET", f"/v1/executions/{held}/why"))
