"""An in-process node for experiments, with the real coordinator, canary analysis, API and tables.

Executions really run, but a test chooses the durations in their rows. Nothing runs in the background: `settle` does the
work that is due.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter

from node.api.shared.analytics import AnalyticsQueryService
from node.api.shared.analytics_query import AnalyticsResult, Freshness
from node.authorization.tenants import key_of
from node.features.optimizer.manager import OptimizerManager
from node.features.optimizer.patches import set_field
from node.features.optimizer.rows import AnalysisSummary
from node.features.optimizer.state import RecordAnalysis, suggestions_row
from node.features.optimizer.suggestion import Evidence, PredictedImprovement, RuleFinding
from node.features.workflows.releases.background import check_releases
from node.language.messages import Usage
from tests.features.optimizer.rig import SINCE, History
from tests.support.rigs.approvals_rig import approvals_node, request_as
from thaiyyal.client import Start

KEY = key_of("default", "order")
TERMS = {"steps": [30, 60], "every_s": 60, "min": 10}
WRITE = 'action == Action::"workflows:write"'


def order(gives=1):
    steps = [{"id": id, "type": "expression", "data": {"expression": str(gives)}} for id in "ab"]
    return {"language": 2, "nodes": steps, "edges": [{"source": "a", "target": "b"}]}


def found(step="a", field="policy.timeout_s", value=4, *, kind="timeouts", weight=10, share=1.0, **more):
    """Return a suggestion that predicts 0.4 to 0.5 s instead of 1 s for its step."""
    promise = PredictedImprovement("mean_s", step, 1.0, 0.4, 0.5, share, "-0.5 s")
    evidence = Evidence("seen", "SELECT 1 AS n", ("n",), "[[1]]", weight)
    edits, more = (set_field(step, field, value),), {"needs_person": ""} | more
    return RuleFinding(
        kind, f"{step}:{field}", (step,), f"{step}: {field} -> {value}", edits, promise, evidence, **more
    )


FAILING = found("a", "data.expression", "inputs.nothing.more * 2")


class SyntheticTables(AnalyticsQueryService):
    """Analytics over a synthetic history. Queries raise `failure` if it is set, and report a lag of `behind_s`."""

    def __init__(self):
        self.history, self.asked = History(), Counter()
        self.failure, self.behind_s, self.clock = None, 0.0, None

    async def run_query(self, inquiry, whose):
        self.asked[type(inquiry).__name__] += 1
        await asyncio.sleep(0)
        if self.failure is not None:
            raise self.failure
        with self.history.tables() as tables:
            tables.now = self.clock.now()
            return AnalyticsResult(inquiry.answer(tables), Freshness("n1", tables.now - self.behind_s))


class ExperimentRig:
    """A node with version 1 of the workflow `order` live. `art` is the client of an author."""

    def __init__(self, node, art, tables):
        self.node, self.art, self.tables, self.leader = node, art, tables, node.v2.engine
        self.calls, self.has_processor = art.optimizer, True
        tables.clock = self.leader.cluster_clock
        self.office = OptimizerManager(self.leader, tables, self._has_room)

    async def _has_room(self):
        return self.has_processor

    async def lead_anew(self):
        """Simulate a new leader, which has only the replicated state."""
        await self.office.close()
        self.office = OptimizerManager(self.leader, self.tables, self._has_room)

    @property
    def book(self):
        return suggestions_row(self.leader.state, KEY)

    @property
    def workflow(self):
        return self.leader.state.workflows[KEY]

    @property
    def outcomes(self):
        return [(each.result.number, each.result.outcome) for each in self.book.outcomes]

    @property
    def shares(self):
        """The traffic shares that the latest release has had, in percent."""
        moves = [each for each in self.workflow.moves if each.number >= self.workflow.release.number]
        return [each.share / 100 for each in moves if each.action in ("release", "grow")]

    def wait(self, seconds):
        self.leader.cluster_clock.not_before(self.leader.cluster_clock.now() + seconds)

    async def find(self, *suggestions, rate=1.0, executions=1000):
        """Record the suggestions as the result of an analysis."""
        seen = AnalysisSummary(self.workflow.current.version, (1, 1), executions, rate)
        await self.leader.commands.propose(RecordAnalysis(KEY, seen, list(suggestions), []))

    async def open(self):
        return {
            each["number"]: each["state"] for each in (await self.calls.suggestions("order"))["suggestions"]
        }

    async def try_out(self, *numbers, **terms):
        return await self.calls.start_experiment("order", numbers, **TERMS | terms)

    async def run(self, count=80, **seconds):
        """Run executions. `seconds` sets step durations in the new version; every other step takes 1 s."""
        began = self.leader.cluster_clock.now()
        ended = await self.art.batch([Start(workflow_id="order")] * count, wait_s=20)
        for place, x in enumerate(ended):
            own = seconds if x.workflow_version != self.workflow.current.version else {}
            attempts = [(id, own.get(id, 1.0) + place % 5 / 100) for id in "ab"]
            self.tables.history.add(
                *attempts, at=began + 1e-4 - SINCE, version=x.workflow_version, label="live", status=x.status
            )
            state = self.leader.state  # The rig's workers report no usage.
            state.usage.add(state.now, "default", "order", Usage(), state.limits.usage, is_first=True)
        return ended

    async def settle(self):
        for _ in range(2):
            await check_releases(self.leader)
            await self.office.advance(KEY)

    async def step(self, count=80, *, after_s=61, **seconds):
        """Run executions, advance the clock by one release stage, and process the results."""
        await self.run(count, **seconds)
        self.wait(after_s)
        await self.settle()

    async def to_the_end(self, **seconds):
        """Run stages until the current round ends."""
        began = self.book.trying.release
        for _ in range(8):
            if self.book.trying is not None and self.book.trying.release == began:
                await self.step(**seconds)

    async def rules(self, text):
        assert (await request_as(self.node, "root admins", "PUT", "/v1/access/rules", {"text": text}))[
            0
        ] == 200


@contextlib.asynccontextmanager
async def experiment_rig(folder, **options):
    tables = SyntheticTables()
    async with (
        approvals_node(folder, analytics=tables, **options) as node,
        node.client("art", "authors") as art,
    ):
        await art.register_workflow(order(), workflow_id="order")
        rig = ExperimentRig(node, art, tables)
        try:
            yield rig
        finally:
            await rig.office.close()
