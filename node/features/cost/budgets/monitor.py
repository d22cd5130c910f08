"""Evaluates budgets, sends their notifications and releases executions, on the leader.

The monitor has no state of its own, so a new leader continues from the replicated state.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from contextlib import suppress
from itertools import islice, repeat
from typing import Any, Final

from msgspec.structs import replace

from node.api.shared.notifications import notification_request, start_notification
from node.authorization.caller import Caller
from node.cluster.interfaces import ExecutionStarter
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.errors import ThaiyyalError
from node.features.cost.budgets.evaluation import evaluate_budgets
from node.features.cost.budgets.notification import build_notice_inputs
from node.features.cost.budgets.state import (
    RecordBudgetNotification,
    ReleaseBlockedExecutions,
    may_leave_budget,
)
from node.features.cost.budgets.table import BUDGETS, Budget, BudgetKey, BudgetNotice, budget_id
from node.features.cost.pricing import currency_of
from node.system.beat import until_beat

CHECK_EVERY_S: Final = 10.0
RELEASES_PER_COMMAND: Final = 250
"""The most executions that one command releases. Applying it takes a few milliseconds."""
_CONCURRENT_NOTIFICATIONS: Final = 20  # Their commands are batched into shared log entries.


class BudgetMonitor:
    """Monitors budgets whenever this node is the leader."""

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
        """Check budgets until cancelled.

        Blocked executions are released in a separate task, because releasing a large number takes a while, and a budget
        may be used up again meanwhile.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self._release_loop(), name="cost.held")
            while True:
                await until_beat(CHECK_EVERY_S, unless=self._check_requested)
                self._check_requested.clear()
                with suppress(ThaiyyalError):  # The next check or the next leader retries.
                    await self.check()
                if self._leader.is_leading and BUDGETS.of(self._leader.state).waiting:
                    self._release_requested.set()

    async def _release_loop(self) -> None:
        while True:
            await self._release_requested.wait()
            self._release_requested.clear()
            with suppress(ThaiyyalError):
                while self._leader.is_leading and await release_unblocked(self._leader):
                    pass  # More executions may have queued in the meantime.

    async def check(self) -> None:
        """Evaluate all budgets and send pending notifications. Raises the proposal's errors."""
        leader = self._leader
        if not leader.is_leading or not BUDGETS.of(leader.state):
            return
        await evaluate_budgets(leader, [key for key in BUDGETS.of(leader.state) if leader.serves(key[0])])
        pending = [
            (key, budget, notice)
            async for key, budget in scan_in_chunks(BUDGETS.of(leader.state).items())
            if (notice := budget.pending_notice_at(leader.cluster_clock.now())) is not None
            and leader.serves(key[0])
        ]
        for first in range(0, len(pending), _CONCURRENT_NOTIFICATIONS):
            await asyncio.gather(
                *[self._notify(*each) for each in pending[first : first + _CONCURRENT_NOTIFICATIONS]]
            )

    async def _notify(self, key: BudgetKey, budget: Budget, notice: BudgetNotice) -> None:
        """Start a budget's `notify` workflow. The next check retries a failure with the same idempotency key."""
        by = Caller(f"budget:{budget_id(key)}", key[0], "", "budget")
        inputs = build_notice_inputs(key, notice, budget.until)
        request = notification_request(budget.terms.notify or "", inputs, f"budget/{notice.id}", by)
        with suppress(ThaiyyalError):
            execution_id, problem = await start_notification(
                self._start, replace(request, passes_budgets=True), budget.changed_by
            )
            if execution_id or problem != notice.problem:
                await self._leader.commands.propose(
                    RecordBudgetNotification(key, notice.id, execution_id, problem)
                )

    def metric_values(self) -> dict[str, Any]:
        """Return the budget metrics, which only the leader reports."""
        state, now = self._leader.state, self._leader.cluster_clock.now()
        if not self._leader.is_leading:
            return {}
        counts = Counter(dict.fromkeys(("free", "warned", "used_up", "unpriced"), 0))
        if currency_of(state):
            counts.update([budget.status_at(now) for budget in BUDGETS.of(state).values()])
        else:
            counts["unpriced"] = len(BUDGETS.of(state))
        unsent = [budget.pending_notice_at(now) for budget in BUDGETS.of(state).values()]
        return {
            "budgets": dict(counts),
            "budget_held": sum(map(len, BUDGETS.of(state).waiting.values())),
            "budgets_untold": sum([bool(notice and notice.problem) for notice in unsent]),
        }


async def release_unblocked(leader: Coordinator) -> bool:
    """Release the waiting executions that no budget blocks any more, highest priority first and then oldest.

    Return True if there were some and all were released. Raises the proposal's errors.
    """
    lines = []
    async for line, held in scan_in_chunks(BUDGETS.of(leader.state).waiting.items()):
        if leader.serves(line.tenant) and not BUDGETS.of(leader.state).blocking(
            line, leader.cluster_clock.now()
        ):
            lines.append(zip(repeat(-line.priority), list(held.values()), list(held), strict=False))
    in_order, any_still_blocked = heapq.merge(*lines), False
    while batch := [id for _, _, id in islice(in_order, RELEASES_PER_COMMAND)]:
        state, now = leader.state, leader.cluster_clock.now()
        live = [x for id in batch if (x := state.executions.get(id)) is not None and leader.serves(x.tenant)]
        ids = [x.id for x in live if may_leave_budget(state, x, now)]
        if not ids:
            await asyncio.sleep(0)
        count = (
            await leader.commands.propose(ReleaseBlockedExecutions(ids), size=sum(map(len, ids)))
            if ids
            else 0
        )
        any_still_blocked = any_still_blocked or count < len(live)
    return bool(lines) and not any_still_blocked
