"""Tracks the clients that wait for an execution to end, and those that follow its events."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from node.coordinator.leader.pending_call import PendingCall
from node.coordinator.settings import Settings
from node.coordinator.state.effects import Effects
from node.errors import Overloaded, Unavailable

_TIMER_DELAY_S: Final = 0.5
"""The longest time before a waiting call gets its timer. Most calls end sooner, and save the cost of a timer."""


class ResultWaiters:
    """Wakes waiting clients when their executions change. It works on every replica."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self._watchers: dict[str, list[tuple[PendingCall, int]]] = {}
        self._followers: dict[str, list[asyncio.Event]] = {}
        self._deadlines: dict[PendingCall, float] = {}  # The calls that have no timer yet.
        self._timers: dict[PendingCall, asyncio.TimerHandle] = {}
        self._will_set_timers = False
        self.count = 0
        """The number of clients that wait for results."""
        self.restores = 0
        """The number of snapshots that have replaced the state. Followers must then read their execution again."""

    def watch(self, execution_id: str, call: PendingCall, slot: int) -> None:
        """Settle the slot of the call when the execution ends."""
        self._watchers.setdefault(execution_id, []).append((call, slot))

    def _stop_waiting(self, call: PendingCall) -> None:
        for accepted in call.accepted.values():
            watchers = self._watchers.get(accepted.id)
            if watchers is not None:
                watchers[:] = [watcher for watcher in watchers if watcher[0] is not call]
                if not watchers:
                    del self._watchers[accepted.id]
        call.stop_waiting()

    async def wait(self, call: PendingCall, wait_s: float) -> None:
        """Wait for the call's results and, for up to `wait_s`, for its executions to end."""
        if call.remaining == 0:
            return
        if wait_s <= 0:
            await call.future
            return
        self._check_capacity()
        wait_s = min(wait_s, self._settings.wait_s_max)
        if wait_s <= _TIMER_DELAY_S:
            self._timers[call] = self._loop.call_later(wait_s, self._stop_waiting, call)
        else:
            self._deadlines[call] = self._loop.time() + wait_s
            if not self._will_set_timers:
                self._will_set_timers = True
                self._loop.call_later(_TIMER_DELAY_S, self._set_timers)
        self.count += 1
        try:
            await call.future
        finally:
            if self._deadlines.pop(call, None) is None:
                self._timers.pop(call).cancel()
            self.count -= 1
            if call.remaining:  # The client has disconnected.
                self._stop_waiting(call)

    def _check_capacity(self) -> None:
        if self.count >= self._settings.waiters_max:
            raise Overloaded(
                f"{self.count} clients are already waiting for results; try again without waiting",
                limit="waiters_max",
            )

    @contextmanager
    def counted(self) -> Iterator[None]:
        """Count a client that waits for a result with `follow`. Raises Overloaded if too many clients wait."""
        self._check_capacity()
        self.count += 1
        try:
            yield
        finally:
            self.count -= 1

    def _set_timers(self) -> None:
        self._will_set_timers = False
        for call, deadline in self._deadlines.items():
            self._timers[call] = self._loop.call_at(deadline, self._stop_waiting, call)
        self._deadlines.clear()

    def follow(self, execution_id: str, wake: asyncio.Event) -> None:
        """Set the event whenever the execution changes, until `unfollow` is called."""
        self._followers.setdefault(execution_id, []).append(wake)

    def unfollow(self, execution_id: str, wake: asyncio.Event) -> None:
        """Remove the event, if it follows the execution."""
        followers = self._followers.get(execution_id, [])
        if wake in followers:
            followers.remove(wake)
            if not followers:
                del self._followers[execution_id]

    def on_applied(self, fx: Effects) -> None:
        """Wake the clients of the executions that a batch has changed or ended."""
        if self._followers:
            for x in fx.touched:
                for wake in self._followers.get(x.id, ()):
                    wake.set()
        if watchers := self._watchers:
            for finished in fx.finished:
                for call, slot in watchers.pop(finished.execution.id, ()):
                    call.on_execution_ended(slot)

    def on_tenants_changed(self, serves: Callable[[str], bool]) -> None:
        """End the waits for the executions of tenants that have left, and wake all followers to check theirs."""
        for id, watchers in list(self._watchers.items()):
            accepted = watchers[0][0].accepted.get(watchers[0][1])
            if (
                accepted is not None
                and accepted.execution is not None
                and not serves(accepted.execution.tenant)
            ):
                for call, slot in self._watchers.pop(id):
                    call.on_execution_ended(slot)
        self._wake_followers()

    def on_restored(self) -> None:
        """Wake all clients, because a snapshot has replaced the state."""
        self.restores += 1
        for watchers in list(self._watchers.values()):
            for call, slot in watchers:
                # The response shows the execution as it was before the snapshot.
                call.on_execution_ended(slot)
        self._release_all()

    def close(self) -> None:
        """Fail all waiting calls and wake all followers, because the node is stopping."""
        error = Unavailable("the node is stopping")
        for watchers in list(self._watchers.values()):
            for call, slot in watchers:
                call.fail(slot, error)
        self._release_all()

    def _release_all(self) -> None:
        self._watchers.clear()
        self._wake_followers()

    def _wake_followers(self) -> None:
        for followers in self._followers.values():
            for wake in followers:
                wake.set()
