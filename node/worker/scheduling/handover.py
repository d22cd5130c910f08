"""Releases a pool's tasks when its node leaves the cluster.

The leader chooses the tasks (node/coordinator/leader/workers/drain_deadlines.py). It also has the writes of an ending
execution given back. There are two ways to release a task:

- Give back: a task that has not started never starts here. A task that has started continues.
- Give up: another node runs the task again, so it is asked to stop. If it does not, its runner is killed, but only when
  all other tasks of that runner are given up too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final, Literal

from node.supervision.framing import encode_frame
from node.worker.messages import TaskKey, ToCancelling, ToReturn
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.task_stopper import TaskStopper
from node.worker.supervision.runner_slot import KillReason

NODE_LEAVING_REASON: Final = "the node leaves"
CHECK_INTERVAL_S: Final = 0.2
"""The interval between checks of the given-up tasks, which is also the time that they get to stop."""


class TaskHandover:
    """Gives back or gives up the tasks of one pool, using the pool's `stop` callback."""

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
        """Report unstarted tasks as lost, with `started=False`.

        For an assigned task, its runner decides whether it has started.
        """
        runners = []
        for dispatch in self._known(keys):
            if dispatch.stop is not None:
                continue
            # Having no runner would prove nothing, because the task's outcome may be delayed.
            if not dispatch.times_assigned:
                self._stopper.abandoned_writes[dispatch.key] = ("not_taken", NODE_LEAVING_REASON, False)
                self._stop(dispatch, "cancelled", NODE_LEAVING_REASON)
                continue
            dispatch.returns_to_leader = True
            if cancelled:
                _announce_cancellation(dispatch)
            if dispatch.runner is not None and dispatch.runner not in runners:
                runners.append(dispatch.runner)
        for runner in runners:
            if runner.process is not None:
                runner.process.send(encode_frame(ToReturn()))

    def give_up(self, keys: Iterable[TaskKey]) -> None:
        """Stop tasks whose results nobody waits for. Writes must not continue, so they are stopped forcibly."""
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
        """Return whether the task was given up, in which case other cancellations must leave it alone."""
        return dispatch in self._given_up

    def _known(self, keys: Iterable[TaskKey]) -> Iterable[Dispatch]:
        return (dispatch for key in keys if (dispatch := self._tasks.get(key)) is not None)

    def _kill_abandoned_runners(self) -> None:
        """Kill the runners that have only given-up tasks.

        A CPU-bound step does not notice a stop request, and would delay the node's shutdown until the deadline.
        """
        self._given_up = {each for each in self._given_up if self._tasks.get(each.key) is each}
        for dispatch in self._given_up:
            runner = dispatch.runner
            if runner is not None and self._given_up.issuperset(runner.tasks.values()):
                runner.kill(KillReason("runner_replaced", "other nodes have taken over all of its tasks"))
        if self._given_up:
            asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._kill_abandoned_runners)


def _announce_cancellation(dispatch: Dispatch) -> None:
    """Tell the runner and the secret stores' client that the task's execution is cancelled."""
    if dispatch.access_session is not None:
        dispatch.access_session.is_cancelled = True
    if dispatch.runner is not None and dispatch.runner.process is not None:
        dispatch.runner.process.send(encode_frame(ToCancelling(dispatch.ticket)))
