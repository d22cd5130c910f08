"""What the leader does about budgets. It remembers nothing: the next one finds the same in the state."""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from contextlib import suppress
from itertools import islice, repeat
from typing import Any, Final

from msgspec.structs import replace

from node.api.shared.notifications import notification_request, start_notification
from node.beat import until_beat
from node.caller import Caller
from node.cluster.background import ExecutionStarter
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.run.lifecycle.admission import may_leave_budget
from node.coordinator.state.cost.budgets import BUDGETS, Budget, BudgetKey, BudgetNotice, budget_id
from node.errors import ThaiyyalError
from node.features.cost.budgets.evaluation import evaluate_budgets
from node.features.cost.budgets.notification import build_notice_inputs
from node.features.cost.budgets.state import RecordBudgetNotification, ReleaseBlockedExecutions
from node.features.cost.pricing import currency_of

CHECK_EVERY_S: Final = 10.0
RELEASES_PER_COMMAND: Final = 250
"""Executions of one command: a few milliseconds of `apply`."""
_CONCURRENT_NOTIFICATIONS: Final = 20  # their commands share entries of the log


class BudgetMonitor:
    """Of a node that may lead."""

    def __init__(self, coordinator: Coordinator, start: ExecutionStarter) -> None:
        self._leader = coordinator
        self._start = start
        self._check_requested = asyncio.Event()
        self._release_requested = asyncio.Event()
        coordinator.leader.timers.listeners[BUDGETS.name] = lambda _: self._wake()
        coordinator.leader.on_leadership_change.append(lambda _: self._wake())

    def _wake(self) -> None:
        self._check_requested.set()
        self._release_requested.set()

    async def run(self) -> None:
        """Until cancelled. Letting go of many takes a while, and a budget may be used up again meanwhile."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._release_loop(), name="cost.held")
            while True:
                await until_beat(CHECK_EVERY_S, unless=self._check_requested)
                self._check_requested.clear()
                with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                    await self.check()
                if self._leader.is_leading and self._leader.state.budgets.waiting:
                    self._release_requested.set()

    async def _release_loop(self) -> None:
        while True:
            await self._release_requested.wait()
            self._release_requested.clear()
            with suppress(ThaiyyalError):
                while self._leader.is_leading and await release_unblocked(self._leader):
                    pass  # others may have come behind them

    async def check(self) -> None:
        """Raises what a proposal does."""
        leader = self._leader
        if not leader.is_leading or not leader.state.budgets:
            return
        await evaluate_budgets(leader, list(leader.state.budgets))
        pending = [
            (key, budget, notice)
            async for key, budget in scan_in_chunks(leader.state.budgets.items())
            if (notice := budget.pending_notice_at(leader.cluster_clock.now())) is not None
        ]
        for first in range(0, len(pending), _CONCURRENT_NOTIFICATIONS):
            await asyncio.gather(
                *[self._notify(*each) for each in pending[first : first + _CONCURRENT_NOTIFICATIONS]]
            )

    async def _notify(self, key: BudgetKey, budget: Budget, notice: BudgetNotice) -> None:
        """What fails is tried again with the next look, under the same idempotency key."""
        by = Caller(f"budget:{budget_id(key)}", key[0], "", "budget")
        inputs = build_notice_inputs(key, notice, budget.until)
        request = notification_request(budget.terms.notify or "", inputs, f"budget/{notice.id}", by)
        with suppress(ThaiyyalError):
            execution_id, problem = await start_notification(
                self._start, replace(request, passes_budgets=True), budget.changed_by
            )
            if execution_id or problem != notice.problem:
                await self._leader.propose(RecordBudgetNotification(key, notice.id, execution_id, problem))

    def metric_values(self) -> dict[str, Any]:
        """For the metrics."""
        state, now = self._leader.state, self._leader.cluster_clock.now()
        if not self._leader.is_leading:
            return {}
        counts = Counter(dict.fromkeys(("free", "warned", "used_up", "unpriced"), 0))
        if currency_of(state):
            counts.update([budget.status_at(now) for budget in state.budgets.values()])
        else:
            counts["unpriced"] = len(state.budgets)
        unsent = [budget.pending_notice_at(now) for budget in state.budgets.values()]
        return {
            "budgets": dict(counts),
            "budget_held": sum(map(len, state.budgets.waiting.values())),
            "budgets_untold": sum([bool(notice and notice.problem) for notice in unsent]),
        }


async def release_unblocked(leader: Coordinator) -> bool:
    """Of what is held and need not be: the urgent first, and among equals the oldest. Whether all of it has gone, and
    that was something. Raises what a proposal does."""
    lines = []
    async for line, held in scan_in_chunks(leader.state.budgets.waiting.items()):
        if not leader.state.budgets.blocking(line, leader.cluster_clock.now()):
            lines.append(zip(repeat(-line.priority), list(held.values()), list(held), strict=False))
    in_order, any_still_blocked = heapq.merge(*lines), False
    while batch := [id for _, _, id in islice(in_order, RELEASES_PER_COMMAND)]:
        state, now = leader.state, leader.cluster_clock.now()
        live = [x for id in batch if (x := state.executions.get(id)) is not None]
        ids = [x.id for x in live if may_leave_budget(state, x, now)]
        if not ids:
            await asyncio.sleep(0)
        count = await leader.propose(ReleaseBlockedExecutions(ids), size=sum(map(len, ids))) if ids else 0
        any_still_blocked = any_still_blocked or count < len(live)
    return bool(lines) and not any_still_blocked
