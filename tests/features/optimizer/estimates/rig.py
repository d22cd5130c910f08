"""Clusters in virtual time with scripted step durations, and real analytics tables of finished executions."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile

import msgspec
from msgspec.structs import replace

from node.api.shared.analytics_query import AnalyticsResult, Freshness, result_type_of
from node.coordinator.leader.reads.duration_cache import DurationStats
from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.analytics.schema import RowBatch
from node.features.optimizer.estimates.service import DurationFetcher
from node.language import codec
from node.language.messages import Usage
from node.worker.runtime.usage import task_input_size
from tests.features.analytics.rig import tables_with
from tests.unit.coordinator.dispatch_rig import cluster_of, stay_running
from tests.unit.coordinator.plans import done
from tests.waiting import until


class TimedCluster:
    """A cluster in which an execution's inputs give the duration of each task, in seconds.

    `script` can override a task's result by returning (seconds, result).
    """

    def __init__(self, cluster):
        self.cluster = cluster
        self.script = lambda task, plan, seconds: None
        self.rows = RowBatch()
        self.parts = []
        self.queries = []
        self.is_behind = False
        """If True, the analytics tables have no data yet."""
        self.failure = None
        """The error that analytics queries raise, if any."""

    @property
    def leader(self):
        return self.cluster.coordinator

    def now(self):
        return self.leader.cluster_clock.now()

    async def start(self, workflow, *seconds, **fields):
        for worker in self.leader.leader.scheduler.workers.values():
            worker.window = None  # nothing waits for a slot
        inputs = codec.encode({"seconds": [float(each) for each in seconds], "more": fields.pop("more", "")})
        return await self.cluster.start(workflow=None, workflow_id=workflow, inputs=inputs, **fields)

    async def history(self, workflow, each, **fields):
        """Run one execution for each list of durations, concurrently, and wait for them to end."""
        for id in [await self.start(workflow, *seconds, **fields) for seconds in each]:
            await until(lambda id=id: id not in self.leader.state.executions, every_s=0.5, timeout_s=3600)

    async def left(self, id):
        """Return the execution's ETA range in seconds from now, or None.

        It is read twice, because the first read may only trigger a fetch.
        """
        end = await self.twice(lambda: self.leader.executions.get(id))
        return end.expected_end and tuple(each - self.now() for each in end.expected_end)

    async def twice(self, ask):
        await ask()
        await asyncio.sleep(0.01)
        return await ask()

    async def ask(self, inquiry, whose):
        """Run a query as the analytics service would."""
        self.queries.append(whose.tenant)
        if self.failure is not None:
            raise self.failure
        if self.is_behind:
            return AnalyticsResult([DurationStats()] * len(inquiry.wanted), Freshness("v1", 0.0))
        with (
            tempfile.TemporaryDirectory() as folder,
            tables_with(folder, self.rows, tenant=whose.tenant) as tables,
        ):
            answer = msgspec.msgpack.encode(inquiry.answer(tables))
        return AnalyticsResult(
            msgspec.msgpack.decode(answer, type=result_type_of(type(inquiry))), Freshness("v1", self.now())
        )

    def beside(self, part):
        self.parts.append(asyncio.create_task(part.run()))

    def note_ends(self, coordinator):
        applied = coordinator.replica.on_applied

        def note(batch, fx):
            applied(batch, fx)
            for each in fx.finished if coordinator.is_leading else ():
                add_rows(self.rows, each.execution, PlanLookup(each.definition.plan))

        coordinator.replica.on_applied = note

    def run_tasks(self, worker):
        plans, pool = {plan.hash: plan for plan in self.cluster.plans.values()}, worker.pool

        def begin(task):
            plan, seconds = plans[task.plan_hash], codec.decode(task.context)["seconds"][task.segment]
            took_s, result = self.script(task, plan, seconds) or (seconds, done(plan, task.segment))
            timings = {step: (0, int(took_s * 1e6 / len(result.timings))) for step in result.timings}
            result = replace(
                result, timings=timings, usage=Usage(int(took_s * 1e6), bytes_in=task_input_size(task))
            )
            key = task.execution_id, task.segment, task.path, task.attempt
            asyncio.get_running_loop().call_later(
                took_s, lambda: key in pool.frames and pool.finish(key, result)
            )

        pool.behave, pool.credits_max = begin, 200
        worker.agent.set_pool(pool)


@contextlib.asynccontextmanager
async def timed(directory, plans, *, voters=1, **more):
    """Yield a `TimedCluster` with each plan registered under its name."""
    async with cluster_of(directory, plans, voters=voters, behave=stay_running, **more) as cluster:
        found = TimedCluster(cluster)
        await cluster.coordinator.cluster.raise_level()
        for name in plans:
            await cluster.coordinator.workflows.register(workflow_id=name, payload=name.encode())
        for worker in cluster.all().values():
            found.run_tasks(worker)
        for node in cluster.nodes.values():
            found.note_ends(node.coordinator)
        for node in cluster.nodes.values():
            found.beside(DurationFetcher(node.coordinator, found.ask))
        await asyncio.sleep(0.1)
        try:
            yield found
        finally:
            for task in found.parts:
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await task


def evenly(low, high, count=40):
    """Return `count` evenly spaced numbers from `low` to `high`, in an order without a trend."""
    return [low + (high - low) * (place * 17 % count) / (count - 1) for place in range(count)]
