"""The rules for the stream of one execution, without I/O.

A stream consists of `StepLine`s. A stored line has the stream's key as its `node`, and its offset as its `number`. Its
`stream` is `EMIT` for a value, `STEP_START` for the start of an attempt, or `GAP` with the reason as its text.
Its fields are:

- `cause`: identifies the line, and is the same if a worker sends it again or a turn is repeated.
- `run`: orders the attempts of a step. It is absent for a workflow function, whose values are never reset.
- `term`: the term of the leader that has assigned the offset.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.features.executions.step_logs.lines import GatheredStepLogs, StepLine
from thaiyyal.contract import emitted_values
from thaiyyal.contract.emitted_values import EMIT, STEP_START, stored_size

GAP: Final = "gap"
LIMIT_REACHED: Final = "limit_reached"
DROPPED: Final = "dropped"


class StreamEntry(Struct, frozen=True, array_like=True):
    """A line that readers see. With `is_reset`, it discards the earlier values of its step and path."""

    line: StepLine
    is_reset: bool = False


class StreamReadRequest(Struct, frozen=True, array_like=True):
    """A request for the entries after an offset. The leader waits up to `wait_s` for one."""

    execution_id: str
    after: int
    wait_s: float


class StreamPage(Struct, frozen=True, array_like=True):
    """Consecutive entries. `origin` is set if the page does not follow a stored entry, so that some may be missing."""

    entries: list[StreamEntry]
    origin: GatheredStepLogs | None = None


class Stream:
    """The entries of one execution, in the order of their offsets."""

    def __init__(self, stored: Iterable[StepLine] = ()) -> None:
        """Build the stream from the lines of several voters."""
        self.entries: list[StreamEntry] = []
        self.last_offset = 0
        self._bytes = 0
        self._is_full = False
        self._causes: set[str] = set()
        # The latest run of each step and path, and whether the step has values that were not reset.
        self._runs: dict[tuple[str, tuple[int, ...]], tuple[list[float], bool]] = {}
        # A deposed leader may have a line that no reader has seen, and that its successor gave another offset.
        by_term = sorted(stored, key=lambda line: (line.fields["term"], line.number))
        for line in sorted({line.fields["cause"]: line for line in by_term}.values(), key=_offset):
            self._add(line)

    @property
    def memory_bytes(self) -> int:
        """An estimate of the stream's size in memory."""
        return self._bytes + stored_size("") * (1 + len(self.entries) + len(self._runs))

    def append(self, line: StepLine, now: float, term: int) -> StepLine | None:
        """Assign the next offset to a new line, and return the line to store, or None if readers do not need it.

        Offsets follow the clock, so that they still increase after retention has deleted a stream.
        """
        if line.fields["cause"] in self._causes:
            return None
        offset = max(self.last_offset + 1, int(now * 1e6))
        line = replace(line, node=line.execution_id, number=offset, fields=line.fields | {"term": term})
        if line.stream != STEP_START:
            if self._is_full:
                line = replace(line, stream=STEP_START, text="")  # It may still cause a reset.
            elif self._bytes + stored_size(line.text) > emitted_values.stream_bytes_max:
                line = replace(line, stream=GAP, text=LIMIT_REACHED)
        return line if self._add(line) else None

    def _add(self, line: StepLine) -> bool:
        self.last_offset, is_reset = line.number, False
        if (run := line.fields.get("run")) is not None:
            latest, has_values = self._runs.get((line.step, line.path), (run, False))
            if run < latest:
                return False
            is_reset = has_values and run > latest
            self._runs[line.step, line.path] = run, line.stream == EMIT or (has_values and not is_reset)
        if line.stream == STEP_START and not is_reset:
            return False
        self.entries.append(StreamEntry(line, is_reset))
        self._causes.add(line.fields["cause"])
        self._bytes += stored_size(line.text)
        self._is_full |= (line.stream, line.text) == (GAP, LIMIT_REACHED)
        return True

    def entries_after(self, offset: int, bytes_max: int) -> tuple[list[StreamEntry], bool]:
        """Return about `bytes_max` of the entries after an offset, and whether an entry has that offset."""
        start = end = bisect_right(self.entries, offset, key=lambda entry: entry.line.number)
        while end < len(self.entries) and bytes_max > 0:
            bytes_max -= stored_size(self.entries[end].line.text)
            end += 1
        return self.entries[start:end], start > 0 and self.entries[start - 1].line.number == offset


def _offset(line: StepLine) -> int:
    return line.number
