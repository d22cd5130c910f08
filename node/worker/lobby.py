"""Tasks that wait for secrets: before they get a runner, and in one.

    plan known ──► the rules are asked for each `secrets.NAME` ──► linked ones are fetched ──► backlog
                                  └──► refused                              └──► denied by the store

What a step will ask for by `ctx.secret` is fetched here too, where the stores expect that it would wait for it. One
that waits in its runner all the same has a stand-in started for that runner. Leaders hear of each wait, as a heartbeat.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Mapping
from typing import Any, Final, Protocol

from node.errors import ThaiyyalError
from node.worker.dispatch import Dispatch
from node.worker.door import Door, Visit, may_pass
from node.worker.messages import StepError, TaskHeartbeat, TaskKey
from workflow.level2.scope import own_name

log = logging.getLogger("thaiyyal.worker")

waiting_max: Final = 10_000
"""Tasks that wait for stores and leave their room to others; further ones count as any that are here."""
stand_ins_max: Final = 16
"""Runners beyond the slots, for those in which steps wait for stores."""
LOOK_S: Final = 1.0
_LOOKS_KEPT: Final = 30  # a stand-in stays so long after it was needed


class Host(Protocol):
    """The pool."""

    def on_passed(self, dispatch: Dispatch, error: StepError | None) -> None:
        """A task that was kept has its secrets, or fails."""

    def on_waiting(self, heartbeat: TaskHeartbeat) -> None: ...

    def on_stand_ins(self, count: int) -> None:
        """From here on so many runners are wanted beyond the slots."""


class Lobby:
    """Of one pool."""

    def __init__(self, door: Door, host: Host, tasks: Mapping[TaskKey, Dispatch], io_tasks_max: int) -> None:
        self._door = door
        self._host = host
        self._tasks = tasks
        self._io_share = max(io_tasks_max // 2, 1)  # so many that await fill a runner
        self.kept: dict[Dispatch, asyncio.Task[None]] = {}
        self._waiting: dict[TaskKey, Visit] = {}
        self._stand_ins = 0
        self._looks_left = 0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def room(self) -> int:
        """How many more tasks the pool takes for those that wait."""
        return min(len(self._waiting), waiting_max)

    def keeps(self, dispatch: Dispatch) -> bool:
        """False: it may go to a runner now. True: `on_passed` follows, unless it is forgotten."""
        visit, door = dispatch.visit, self._door
        if visit is None:
            return False
        reads = visit.kind.secret_reads
        if not reads and not door.has_links(visit.tenant):
            return False
        needed = []
        for step, name in reads:
            try:
                door.check(visit, step, "secret", name)
            except ThaiyyalError as error:
                self._host.on_passed(dispatch, _error_of(step, error))
                return True
            if name not in (dispatch.linked or ()) and door.is_linked(visit.tenant, name):
                needed.append((step, name))
        expected = door.expected(visit)
        if not needed and not expected:
            return False
        work = self.kept[dispatch] = visit.run(self._fetch(dispatch, visit, needed, expected))
        work.add_done_callback(lambda _: self._fetched(dispatch, work))
        return True

    def secrets(self, dispatch: Dispatch) -> dict[str, Any] | None:
        """What goes to the runner with a task that has passed. None: it is kept after all, as one of them has been
        linked since. Raises ThaiyyalError."""
        visit = dispatch.visit
        if visit is None:
            return {}
        names = {name for _, name in visit.kind.secret_reads}
        found = self._door.kept_secrets(visit.tenant, names) | (dispatch.linked or {})
        if not names <= found.keys() and self.keeps(dispatch):
            return None
        visit.given += [each for each in found.items() if each not in visit.given]
        return found

    def forget(self, dispatch: Dispatch) -> bool:
        """The task is kept no more; False if it was not."""
        work = self.kept.pop(dispatch, None)
        if work is not None:
            work.cancel()
        return work is not None

    def close(self) -> None:
        """No more is told."""
        if self._timer is not None:
            self._timer.cancel()

    async def _fetch(
        self, dispatch: Dispatch, visit: Visit, needed: list[tuple[str, str]], expected: list[tuple[str, str]]
    ) -> None:
        found: dict[str, Any] = {}
        for step, name in needed:
            try:
                value = await self._door.fetch(visit, step, "secret", name)
            except ThaiyyalError as error:
                self._pass(dispatch, _error_of(step, error))
                return
            if found.setdefault(name, value) != value:
                found[own_name(name, step)] = value
        for step, name in expected:
            with contextlib.suppress(ThaiyyalError):  # the step hears of it, should it ask
                await self._door.fetch(visit, step, "secret", name)
        dispatch.linked = (dispatch.linked or {}) | found
        visit.waited_before = 0.0
        self._pass(dispatch, None)

    def _fetched(self, dispatch: Dispatch, work: asyncio.Task[None]) -> None:
        if not work.cancelled() and (error := work.exception()) is not None:
            log.error("the door has failed", exc_info=error, extra={"event": "worker.door_failed"})
            self._pass(dispatch, dispatch.error("internal", "the node has failed to fetch a secret"))

    def _pass(self, dispatch: Dispatch, error: StepError | None) -> None:
        if self.kept.pop(dispatch, None) is not None:
            self._host.on_passed(dispatch, error)

    # ---- waits

    def wait_has_changed(self, visit: Visit) -> None:
        """For `Visit.on_wait`."""
        if visit.waits_for:
            self._waiting[visit.key] = visit
            if self._timer is None:
                self._timer = asyncio.get_running_loop().call_later(LOOK_S, self._look)
        elif self._waiting.get(visit.key) is visit:
            del self._waiting[visit.key]
        if not visit.is_over:
            self._tell(visit)

    def _tell(self, visit: Visit) -> None:
        self._host.on_waiting(TaskHeartbeat(*visit.key, None, visit.waits_for))

    def _look(self) -> None:
        """Say each wait again, as the leader may be a new one; and see to the stand-ins."""
        blocking = awaiting = 0
        for key, visit in self._waiting.items():
            self._tell(visit)
            dispatch = self._tasks.get(key)
            if dispatch is not None and dispatch.runner is not None and dispatch.frame.size is None:
                awaiting += dispatch.is_io
                blocking += not dispatch.is_io
        wanted = min(blocking + awaiting // self._io_share, stand_ins_max)
        self._looks_left = _LOOKS_KEPT if wanted >= self._stand_ins else self._looks_left - 1
        if wanted > self._stand_ins or not self._looks_left:
            self._stand_ins = wanted
            self._host.on_stand_ins(wanted)
        goes_on = self._waiting or self._stand_ins
        self._timer = asyncio.get_running_loop().call_later(LOOK_S, self._look) if goes_on else None


def _error_of(step: str, error: ThaiyyalError) -> StepError:
    return StepError(error.code, error.message, step, may_pass(error))
