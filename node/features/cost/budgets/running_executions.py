"""Finds the running executions that keep spending after a budget is used up, and estimates when they end."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Struct

from node.api.responses.common_types import ExpectedRange
from node.authorization.permissions import Permission
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.sleep import SleepGroup
from node.features.cost.budgets.table import BudgetKey
from node.schema.json_fields import Count, Doc, schema_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

etas_per_response_max: Final = 30
"""The most execution ETAs computed for one response. A budget that exceeds this reports only a count."""


@schema_name("BudgetUnderWay")
class BudgetRunningExecutions(Struct, array_like=True, frozen=True):
    """The number of running executions that are charged to a budget.

    `expected_end` is the latest ETA. It is None unless every execution has one and the caller may read them all.
    """

    executions: Annotated[
        Count, Doc("The number of executions that no budget blocks. They continue to run and incur costs.")
    ]
    expected_end: Annotated[
        ExpectedRange,
        Doc("The latest ETA of these executions. Null if any of them has no ETA."),
    ]


async def find_running_executions(
    leader: Coordinator, keys: Collection[BudgetKey]
) -> dict[BudgetKey, BudgetRunningExecutions]:
    """Return the running executions of each budget that has any. The caller must be allowed to see the budgets."""
    live = leader.state.executions
    awake: dict[tuple[str, str], list[Execution]] = {key[:2]: [] for key in keys}
    counts: Counter[tuple[str, str]] = Counter()
    async for x, count in scan_in_chunks(live.representatives()):
        for owner in _owners(x) & awake.keys() if x.gate != Gate.BUDGET else ():
            counts[owner] += count
            awake[owner].append(x)
    found, remaining = {}, etas_per_response_max
    for owner in filter(counts.get, awake):
        end = None
        if counts[owner] <= remaining:
            remaining -= counts[owner]
            end = await _last_end(leader, list(live.select(partial(_is_charged, owner), awake=awake[owner])))
        found[owner] = BudgetRunningExecutions(counts[owner], end)
    return {key: found[key[:2]] for key in keys if key[:2] in found}


def _owners(x: Execution | SleepGroup) -> set[tuple[str, str]]:
    """Return the (tenant, workflow) of the budgets that an execution is charged to."""
    return {(x.tenant, ""), (x.tenant, x.workflow_id)}


def _is_charged(owner: tuple[str, str], group: SleepGroup) -> bool:
    return owner in _owners(group)


async def _last_end(leader: Coordinator, executions: list[Execution]) -> tuple[float, float] | None:
    if not all(
        leader.authorizer.may(Permission.READ, workflow_of(id)) for id in {x.workflow_id for x in executions}
    ):
        return None
    ends = []
    for x in executions:  # Do not stop early, so that timings are fetched for all of them.
        if leader.state.executions.get(x.id) is x:
            ends.append(leader.expected_end(x))
            await asyncio.sleep(0)
    known = [end for end in ends if end is not None]
    return max(known, key=lambda end: end[1]) if known and len(known) == len(ends) else None
