"""Decodes the row of an execution in slices, so that a long history does not block the event loop."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Final

from msgspec import Raw, field
from msgspec.msgpack import Decoder, encode
from msgspec.structs import asdict

from node.coordinator.state.executions.call_history import Call, CallEvent, CallHistory
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.executions.journal import JournalEntry

UNSLICED_BYTES_MAX: Final = 256 * 1024
"""The largest row that is decoded at once, in about 2 ms."""
ENTRIES_AT_ONCE: Final = 4000

type Slices[T] = Generator[None, None, T]
"""A computation that yields wherever its caller can let other tasks run."""


class _SplitCalls(CallHistory):
    calls: list[Raw] = field(default_factory=list)  # type: ignore[assignment]
    events: list[Raw] = field(default_factory=list)  # type: ignore[assignment]


class _SplitExecution(Execution, kw_only=True):
    journal: list[Raw]  # type: ignore[assignment]
    calls: _SplitCalls | None = None


_split: Final = Decoder(_SplitExecution).decode
_JOURNAL, _CALLS, _EVENTS = Decoder(list[JournalEntry]), Decoder(list[Call]), Decoder(list[CallEvent])


def decode_in_slices(row: bytes) -> Slices[Execution]:
    """Return the same as `decode_execution`."""
    if len(row) <= UNSLICED_BYTES_MAX:
        return decode_execution(row)
    yield
    split = _split(row)
    fields: dict[str, Any] = asdict(split)
    fields["journal"] = yield from _decode_entries(split.journal, _JOURNAL)
    if split.calls is not None:
        history = fields["calls"] = CallHistory(**asdict(split.calls))
        history.calls = yield from _decode_entries(split.calls.calls, _CALLS)
        history.events = yield from _decode_entries(split.calls.events, _EVENTS)
    return Execution(**fields)


def _decode_entries[T](entries: list[Raw], decoder: Decoder[list[T]]) -> Slices[list[T]]:
    found: list[T] = []
    while entries:
        yield
        found += decoder.decode(encode(entries[:ENTRIES_AT_ONCE]))
        del entries[:ENTRIES_AT_ONCE]  # Releasing all of them at the end would take milliseconds too.
    return found
