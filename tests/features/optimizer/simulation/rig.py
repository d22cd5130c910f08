"""Histories for simulations, produced by the real engine or by a queue model that is independent of the scheduler."""

from __future__ import annotations

import contextlib
import heapq
import json
import random
import statistics
import tempfile

from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.analytics.schema import RowBatch
from node.features.optimizer.simulation.analytics_queries import ReadBackgroundWork
from node.features.optimizer.simulation.background_work import ReplaySelection
from node.features.optimizer.simulation.comparison import WhatIfSimulation
from node.features.optimizer.simulation.messages import WhatIfScenario
from tests.features.analytics.rig import tables_with
from tests.features.optimizer.rig import SINCE, UNTIL, History, step

WAY_S = 0.002


def task(id, effect="pure", **policy):
    """A Python step."""
    return step(id, "task", {"effect": effect, **policy}, step="work")


def slot_columns(ran_s, queued_s=WAY_S, node="n1", **more):
    """Return the columns of an attempt that occupied a slot."""
    usage = {"wall_us": round(ran_s * 1e6), "occupied": {"slots": ran_s}}
    return {"queued_s": queued_s, "node": node, "queue": "default", **usage, **more}


def async_columns(ran_s, **more):
    """Return the columns of an attempt that awaited a service while sharing its slot."""
    return slot_columns(ran_s, **more) | {"occupied": {"slots": 0.0002}}


def at_random(count, per_second, seed=1):
    chance, at = random.Random(seed), 0.0
    return [at := at + chance.expovariate(per_second) for _ in range(count)]


def served(jobs, slots):
    """Yield (wait, node) for each job of a first-come, first-served queue.

    `jobs` holds (arrival, seconds) in arrival order. `slots` maps each node to its slot count.
    """
    free = [(0.0, node) for node, count in slots.items() for _ in range(count)]
    for at, ran_s in jobs:
        since, node = heapq.heappop(free)
        begin = max(since, at + WAY_S)
        heapq.heappush(free, (begin + ran_s, node))
        yield begin - at, node


def queued(jobs, slots, history=None, workflows=None):
    """Return a history with one execution of the step `work` per job. `workflows` names the workflow of each job."""
    history = history or History()
    for at, (job, (queued_s, node)) in enumerate(zip(jobs, served(jobs, slots), strict=True)):
        history.workflow = workflows[at] if workflows else "order"
        history.add(("work", job[1], slot_columns(job[1], queued_s, node)), at=job[0])
    return history


def p95(values):
    return statistics.quantiles(values, n=20, method="inclusive")[-1]


def p95_on(jobs, slots, counted=None):
    """Return the p95 duration of the jobs in the queue model with `slots` slots."""
    took = [waited_s + job[1] for job, (waited_s, _) in zip(jobs, served(jobs, {"n": slots}), strict=True)]
    return p95([each for at, each in enumerate(took) if counted is None or counted[at]])


def loop_items(name, times, at_once, after=WAY_S, **columns):
    """The attempts of a loop `each` whose body is one step that awaits."""
    free, items = [after] * at_once, []
    for index, ran_s in enumerate(times):
        ready = heapq.heappop(free)
        heapq.heappush(free, ready + WAY_S + ran_s)
        items.append((name, ran_s, async_columns(ran_s, after=ready, loop_path=(index,), **columns)))
    loop = {
        "after": 0.0,
        "items": len(times),
        "queued_s": 2 * WAY_S,
        "node": "n1",
        "waited_s": max(free) - WAY_S,
    }
    return [("each", 0.0, loop), *items]


def add_loop(history, times, at_once, at):
    history.add(*loop_items("call", times, at_once), at=at)
    # It was a placeholder for the time of the loop's items.
    history.rows.steps[-len(times) - 1].waited_s = 0.0


@contextlib.contextmanager
def simulator_for(history, payload, *, since=SINCE, until=UNTIL, seen=None, **more):
    """Yield a function that simulates a change.

    `seen` lists the workflows that the caller may read. The node reads the remaining work.
    """
    rows = history if isinstance(history, RowBatch) else history.rows
    with tempfile.TemporaryDirectory() as folder:
        if seen is not None:
            with tables_with(folder, rows) as tables:
                more["beside"] = ReadBackgroundWork(
                    ReplaySelection("order", 1, since, until, 10_000, 60_000, "default")
                ).answer(tables)
        with tables_with(folder, rows, workflows=seen) as tables:
            paper = WhatIfSimulation(tables, "order", 1, payload, since, until, **more)
            yield lambda **change: paper.what_if(WhatIfScenario(**change))


async def really_run(engine, payload, inputs):
    """Run one execution for each of `inputs`, and return the rows. `engine` is a `level2` from
    tests/support/rigs/language_v2_rig.py.
    """
    rows = RowBatch()
    for view in [await engine.start(json.loads(payload), each) for each in inputs]:
        await engine.end(view.id)
        x, plan = await engine.engine.executions.ended(view.id)
        add_rows(rows, x, PlanLookup(plan))
    for row in (*rows.executions, *rows.steps, *rows.waits):
        row.workflow, row.version = "order", 1
    return rows
