"""Lets the loop items in one batch of tasks share their equal inline values, so that each is decoded only once.

`RecentValues` does the same for values that are too large to travel with a task.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.language.messages import Task
from node.language.shared_values import SharedValue

shared_bytes_min: Final = 1024
"""Decoding a smaller value costs less than sharing it."""


class BatchValues:
    """The latest inputs, earlier results and shared state in a batch. Each is released with its last task."""

    def __init__(self) -> None:
        self._latest: dict[tuple[str, int | str], SharedValue] = {}  # by execution, and step or field

    def share(self, task: Task) -> Task:
        """Return an equal task, whose values are those of an earlier task of its execution where possible."""
        if (
            max([len(task.context or b""), len(task.state or b""), *map(len, task.inputs.values())])
            < shared_bytes_min
        ):
            return task
        return replace(
            task,
            inputs={step: self._shared(task, step, value) for step, value in task.inputs.items()},
            context=task.context and self._shared(task, "context", task.context),
            state=task.state and self._shared(task, "state", task.state),
        )

    def _shared(self, task: Task, place: int | str, value: bytes) -> bytes:
        key = task.execution_id, place
        if self._latest.get(key) != value:
            self._latest[key] = SharedValue(value)
        return self._latest[key]
