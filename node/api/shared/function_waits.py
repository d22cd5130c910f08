"""Lets a request on the leader wait for the function of an execution."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.coordinator.state.executions.call_history import NEVER, CallHistory
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.program import Program
from node.errors import NotLeader

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

wait_s_max: Final = 5.0
"""The longest wait of one request to the leader, well below the time limit of a forwarded request."""
_DUE: Final = (Stage.ACTIVE, Stage.QUEUED)


async def wait_for(leader: Coordinator, id: str, is_done: Callable[[Execution], bool], wait_s: float) -> bool:
    """Wait until the execution has ended or meets a condition. Return False after `wait_s`."""
    if (x := leader.state.executions.get(id)) is None or is_done(x):
        return True
    changed = asyncio.Event()
    leader.waiters.follow(id, changed)
    try:
        with leader.waiters.counted(), suppress(TimeoutError):
            async with asyncio.timeout(min(wait_s, wait_s_max)):
                while x is not None and not is_done(x):
                    await changed.wait()
                    changed.clear()
                    if not leader.is_leading:
                        raise NotLeader("this node is no longer the leader")
                    leader.commands.check_caller()
                    x = leader.state.executions.get(id)
                return True
    finally:
        leader.waiters.unfollow(id, changed)
    return False


async def catch_up(leader: Coordinator, x: Execution, *, only_signals: bool = False) -> bool:
    """Wait until a function has received everything that has reached its execution so far, as far as it can.

    With `only_signals`, that is only what `ctx.signal` waits for. Return False if it has not after `wait_s_max`.
    """
    if x.status or not x.active:
        return True
    now, first = leader.cluster_clock.now(), 0 if x.calls is None else max(x.calls.received, 0)
    unread = sum(map(len, (x.signals or {}).values())) - len(x.mailbox.waiting if x.mailbox else ())
    unread += sum(
        [has_signal for _, has_signal in _signals_on_their_way(x, leader.state.definitions[x.plan].program)]
    )

    def is_done(x: Execution) -> bool:
        history, program = x.calls, leader.state.definitions[x.plan].program
        if history is None or x.paused is not None or x.failed is not None or x.ending or not x.active:
            return True
        if not only_signals and _has_news(x, history, now):
            return False
        # Later signals can keep a step busy for ever, but they come after the unread ones.
        steps = {step for step, _ in _signals_on_their_way(x, program)} if unread else ()
        events = history.events[first : history.received] if steps else ()
        read = Counter(history.calls[event.call].step for event in events if event.call != NEVER)
        return all(read[step] >= unread for step in steps)

    return await wait_for(leader, x.id, is_done, wait_s_max)


def _has_news(x: Execution, history: CallHistory, until: float) -> bool:
    """Return whether the function's next turn has an event or a signal from before this time."""
    if history.outcome:
        return False
    box = x.mailbox
    return (
        history.received == NEVER
        or any(event.at <= until for event in history.events[history.received :])
        or (
            box is not None
            and any(
                not each.key and each.at <= until and each.name not in box.blocked for each in box.waiting
            )
        )
    )


def _signals_on_their_way(x: Execution, program: Program) -> list[tuple[str, bool]]:
    """Return the step of each `ctx.signal` that is starting or ending, and whether it has its signal already."""
    if (history := x.calls) is None:
        return []
    found = [
        (program.first_steps[segment], attempt.resume is not None)
        for scope in (x.scopes or {}).values()
        for segment, attempt in scope.attempts.items()
        if attempt.stage in _DUE and program.last_types[segment] == "wait_signal"
    ]
    unreceived = history.events[max(history.received, 0) :]
    return found + [
        (history.calls[each.call].step, True) for each in unreceived if each.call in history.signals
    ]
