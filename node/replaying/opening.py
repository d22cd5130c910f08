"""Recorded values as the one who replays may see them: not sealed, and with their big parts."""

from __future__ import annotations

from collections.abc import Collection
from typing import TypeVar

from msgspec.structs import replace

from node.bundles.reading import ReadingOfBundle
from node.coordinator.replay.jobs import Reading
from node.values.references import MARK
from node.values.sealed import SEAL_MARK, TEXT_MARK_BYTES
from workflow import codec
from workflow.messages import SegmentResult, StepError, Task

Encoded = TypeVar("Encoded", bytes, bytes | None)


class Opener:
    """In a bundle nothing is sealed or lies elsewhere."""

    def __init__(self, reading: Reading) -> None:
        self._reading = reading
        self._is_plain = isinstance(reading, ReadingOfBundle)

    @property
    def masks(self) -> Collection[str]:
        """That stand in the values which it has given."""
        return (
            self._reading.bundle.masked
            if isinstance(self._reading, ReadingOfBundle)
            else self._reading.masked
        )

    def value(self, value: Encoded) -> Encoded:
        """Encoded again."""
        if (
            self._is_plain
            or not value
            or not (MARK in value or SEAL_MARK in value or TEXT_MARK_BYTES in value)
        ):
            return value
        return codec.encode(self._reading.opened(value))

    def values(self, values: dict[int, bytes]) -> dict[int, bytes]:
        """By step."""
        return values if self._is_plain else {step: self.value(value) for step, value in values.items()}

    def error(self, error: StepError | None) -> StepError | None:
        """With its texts."""
        if self._is_plain or error is None:
            return error
        text = self._reading.opened_text
        return replace(error, message=text(error.message), item=text(error.item))

    def task(self, task: Task) -> Task:
        """With all that its steps see."""
        if self._is_plain:
            return task
        more = {name: self.value(getattr(task, name)) for name in ("state", "context", "item", "resume")}
        return replace(task, inputs=self.values(task.inputs), **more)

    def result(self, result: SegmentResult) -> SegmentResult:
        """With all that it brings."""
        if self._is_plain:
            return result
        wait, spawn = result.wait, result.spawn
        if wait is not None:
            ask = wait.ask and replace(
                wait.ask,
                title=self.value(wait.ask.title),
                values=[self.value(each) for each in wait.ask.values],
            )
            wait = replace(wait, data=self.value(wait.data), ask=ask)
        if spawn is not None:
            spawn = replace(
                spawn, items=[self.value(each) for each in spawn.items], carry=self.value(spawn.carry)
            )
        return replace(
            result,
            outputs=self.values(result.outputs),
            state=self.value(result.state),
            error=self.error(result.error),
            wait=wait,
            spawn=spawn,
        )
