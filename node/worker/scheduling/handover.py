"""How a pool parts with tasks when its node leaves. The leader says which (node/coordinator/leader/departures.py).
The writes of an ending execution are also given back.

given back   it has certainly not begun, and never will here; one that has begun goes on
given up     another node runs it anew: it is asked to stop, and if it does not, it ends with its runner, but only
             when that has nothing else that counts
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final, Literal

from node.worker.frames import encode_frame
from node.worker.messages import TaskKey, ToCancelling, ToReturn
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.task_stopper import TaskStopper
from node.worker.supervision.supervisor import KillReason

NODE_LEAVING_REASON: Final = "the node leaves"
CHECK_INTERVAL_S: Final = 0.2
"""Between two looks at what was given up and goes on: so long a step has to stop by itself, too."""


class TaskHandover:
    """Of one pool, whose tasks it reads and ends by `stop`."""

    def __init__(
        self,
        tasks: Mapping[TaskKey, Dispatch],
        stopper: TaskStopper,
        stop: Callable[[Dispatch, Literal["cancelled"], str], None],
    ) -> None:
        self._tasks = tasks
        self._stopper = stopper
        self._stop = stop
        self._given_up: set[Dispatch] = set()

    def give_back(self, keys: Iterable[TaskKey], *, cancelled: bool) -> None:
        """Those that have not begun end as Lost with `started=False`; whether one has, its runner knows best."""
        runners = []
        for dispatch in self._known(keys):
            if dispatch.stop is not None:
                continue
            if (
                not dispatch.times_assigned
            ):  # to be without a runner proves nothing: its outcome may be held back
                self._stopper.abandoned_writes[dispatch.key] = ("not_taken", NODE_LEAVING_REASON, False)
                self._stop(dispatch, "cancelled", NODE_LEAVING_REASON)
                continue
            dispatch.returns_to_leader = True
            if cancelled:
                _announce_cancellation(dispatch)
            if dispatch.runner is not None and not dispatch.is_io and dispatch.runner not in runners:
                runners.append(dispatch.runner)
        for runner in runners:
            if runner.process is not None:
                runner.process.send(encode_frame(ToReturn()))

    def give_up(self, keys: Iterable[TaskKey]) -> None:
        """Nobody waits for these any more. A write among them is stopped as by a cancel: it must not go on."""
        was_checking = bool(self._given_up)
        for dispatch in self._known(keys):
            if dispatch.stop is None:
                dispatch.gently = dispatch.frame.effect != "write"
                self._stop(dispatch, "cancelled", NODE_LEAVING_REASON)
            if dispatch.gently:
                self._given_up.add(dispatch)
        if self._given_up and not was_checking:
            asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._kill_abandoned_runners)

    def has_given_up(self, dispatch: Dispatch) -> bool:
        """Then its end is seen to here, whoever else asks for it."""
        return dispatch in self._given_up

    def _known(self, keys: Iterable[TaskKey]) -> Iterable[Dispatch]:
        return (dispatch for key in keys if (dispatch := self._tasks.get(key)) is not None)

    def _kill_abandoned_runners(self) -> None:
        """A step that computes hears no stop. It would keep its node from ending until the time is over."""
        self._given_up = {each for each in self._given_up if self._tasks.get(each.key) is each}
        for dispatch in self._given_up:
            runner = dispatch.runner
            if (
                runner is not None
                and runner.kill_reason is None
                and self._given_up.issuperset(runner.tasks.values())
            ):
                runner.kill(KillReason("runner_replaced", "other nodes have taken over all that it ran"))
        if self._given_up:
            asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._kill_abandoned_runners)


def _announce_cancellation(dispatch: Dispatch) -> None:
    """Tell the runner, the package host and the secret stores' client that the task's execution is cancelled."""
    if dispatch.access_session is not None:
        dispatch.access_session.is_cancelled = True
    if dispatch.hosted is not None:
        dispatch.hosted.announce_cancellation()
    if dispatch.runner is not None and dispatch.runner.process is not None:
        dispatch.runner.process.send(encode_frame(ToCancelling(dispatch.ticket)))
