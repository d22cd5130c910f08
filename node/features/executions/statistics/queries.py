"""The leader queries for execution statistics, resource usage, and the definition of an execution."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.tenants import may_see, visible_tenant
from node.cluster.rpc.queries import Query
from node.coordinator.engine import is_test_run
from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.state.executions.execution import Execution
from node.features.executions.statistics.summary import (
    ExecutionStatistics,
    ExecutionTiming,
    GroupBy,
    UsageReport,
    build_usage_report,
    compute_statistics,
)
from node.values.fields import BigValue, Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_EXECUTIONS_MAX: Final = 20_000
"""The most live executions, and the most ended ones, that statistics read (about 60 ms of the history thread)."""


class ExecutionDefinitionView(Struct, frozen=True, array_like=True):
    """The submitted definition of an execution, and its inputs, if it has any."""

    payload: Plain
    inputs: BigValue | None


class GetExecutionDefinition(Query[ExecutionDefinitionView], frozen=True, tag=1):
    """Returns the definition and inputs of an execution. Raises `NotFound`."""

    method = "engine.insight"
    allowed_callers = "any node"
    allows_local_read = True
    execution_id: str

    async def execute(self, leader: Coordinator) -> ExecutionDefinitionView:
        x = await leader.executions.find(self.execution_id)
        return ExecutionDefinitionView(await leader.definitions.fetch_plan(x.plan), x.context)


class GetStatistics(Query[ExecutionStatistics], frozen=True, tag=2):
    """Returns statistics for the last `window_s` seconds, in `parts` equal buckets.

    `workflow` restricts them to one workflow. Test runs are not counted.
    """

    method = "engine.insight"
    allowed_callers = "any node"
    allows_local_read = True
    window_s: float
    parts: int
    workflow: str | None = None

    async def execute(self, leader: Coordinator) -> ExecutionStatistics:
        since, workflow = leader.cluster_clock.now() - self.window_s, self.workflow
        found = {
            x.number: ExecutionTiming(x.workflow_id, x.status, x.created_at, x.finished_at)
            async for x in _in_memory(leader, since)
            if workflow in (None, x.workflow_id)
            and may_see(x.tenant)
            and not is_test_run(x.workflow_id, x.tags)
        }
        sees = leader.authorizer.visibility_filter()
        tenant = visible_tenant()
        ended = await leader.stores.read_history(
            lambda history: history.latest(
                since=since, workflow_id=workflow, tenant=tenant, limit=_EXECUTIONS_MAX
            )
        )
        is_sample = _EXECUTIONS_MAX in (len(found), len(ended))
        found |= {
            number: ExecutionTiming(*columns)
            for number, *columns, tags in ended
            if not is_test_run(columns[0], tags)
        }
        visible = [outcome for outcome in found.values() if sees is None or sees(outcome.workflow_id)]
        return compute_statistics(
            visible, since=since, window_s=self.window_s, parts=self.parts, is_sample=is_sample
        )


class GetUsage(Query[UsageReport], frozen=True, tag=3):
    """Returns the total usage of attempts. `since` and `until` are days since 1970; the default is the last 30."""

    method = "engine.insight"
    allowed_callers = "any node"
    is_cross_region = True
    allows_local_read = True
    by: GroupBy = "workflow"
    since: int | None = None
    until: int | None = None
    tenant: str | None = None  # None includes all tenants.
    workflow: str | None = None
    limit: int = 100

    async def execute(self, leader: Coordinator) -> UsageReport:
        rows, sees = leader.state.own_usage(), leader.authorizer.cross_tenant_visibility_filter()
        visible = {key: row for key, row in rows.items() if sees(*key[1:])} if sees is not None else rows
        return build_usage_report(visible, self, leader.cluster_clock.now())


async def _in_memory(leader: Coordinator, since: float) -> AsyncIterator[Execution]:
    """Yield the executions created from `since` on that are live, or have ended but are not in history.db yet."""
    waiting = [ended.execution for ended in leader.stores.all_ended_in_memory()]
    live = leader.state.executions.select(lambda group: may_see(group.tenant), newest_first=True)
    async for x in scan_lazily(islice(chain(live, reversed(waiting)), _EXECUTIONS_MAX)):
        if x.created_at >= since:
            yield x
