"""The history of a workflow function: the calls that it has made, and the events that it receives.

A function must make the same calls whenever it receives the same events in the same order, so the history is enough to
rebuild its state. Field order is the on-disk format.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import Final

from msgspec import Struct
from msgspec.msgpack import Encoder

from node.language.messages import StepPolicy
from node.values.references import array_of

NEVER: Final = -1
_NIL: Final = b"\xc0"
_encode: Final = Encoder().encode


class EventKind(IntEnum):
    """The kinds of event that a function receives. thaiyyal/workflows/turns.py has the same numbers."""

    RESULT = 0
    FAILURE = 1  # The value is that of an error port.
    STOPPED = 2  # The call was cancelled, and has ended without a result.
    CANCELLATION = 3  # The execution is cancelled. The event belongs to no call.
    MESSAGE = 4  # A handler starts with an update or a signal. The event belongs to no call.


class Call(Struct, array_like=True, gc=False):
    """One call of a function. Its index in `CallHistory.calls` is its number, and its loop path."""

    step: str
    item: bytes  # a loop item, whose `item` is the arguments
    location: str  # the source line, as `file:line`
    after: int  # the number of events that the function had received when it made the call
    cancelled_after: int = NEVER  # like `after`, if the function has cancelled the call
    has_started: bool = False
    keys: dict[str, str] | None = None  # the policy keys of its item, by expression
    is_retried: bool = False  # its failure ended an execution that was then retried; from feature level 21 on
    repeats: int = NEVER  # the first write with `undo` that had its step type and arguments; from level 21 on
    policy: StepPolicy | None = None  # the values that the function has computed; from level 21 on
    detached: str = ""  # the child that it has started without waiting for it; from level 21 on


class CallEvent(Struct, array_like=True, frozen=True, gc=False):
    """An input of a function. Each call, other than the registration of a compensation, causes one when it ends."""

    kind: int
    call: int
    at: float
    value: bytes = _NIL
    message: tuple[str, str] | None = None  # the name, and the idempotency key of an update; from level 21 on

    def encoded(self) -> bytes:
        """Return the event as a turn receives it."""
        return b"\x94" + _encode((self.kind, self.message or self.call, self.at))[1:] + self.value


class GeneratedValues(Struct, array_like=True, frozen=True, gc=False):
    """The values, such as a default ID, that the user's types generated in one conversion. Since feature level 21."""

    item: bytes  # a loop item, whose `item` only the function interprets
    after: int  # the number of events that the function had received


class CallHistory(Struct, array_like=True):
    """The state of an execution's `code` step. A *turn* is one task that passes new events to the function."""

    seed: str  # for `ctx.random` and `ctx.uuid`; a fork inherits it
    started_at: float
    calls: list[Call] = []
    events: list[CallEvent] = []
    received: int = (
        NEVER  # the number of events that committed turns have passed on; `NEVER` before the first
    )
    session: bytes | None = (
        None  # identifies the suspended function, and carries the data classes that it has read
    )
    running: int = 0  # calls that have a scope
    size: int = 0  # bytes of all arguments and results, including offloaded ones
    outcome: str = ""  # completed | failed | cancelled, once the function has ended
    failed_at: int | None = None  # the event that made it fail; `NEVER` if it failed before the first
    cancellation: str | None = None  # the message of the execution's cancellation, once that is requested
    signals: dict[int, tuple[str, bytes]] = {}  # by call: signals that the function may still give back
    to_reopen: list[int] = []  # calls that have yet to start: in a retry or a fork, or after a compensation
    origin_events: int = (
        NEVER  # a fork leaves the compensations of calls with `after` up to this to its origin
    )
    timers_left: dict[int, float] = {}  # by call: the remaining seconds of the timers that a fork continues
    generated: list[GeneratedValues] = []
    python: str = ""  # the minor version that has run the latest turn; since feature level 21

    def generated_until(self, events: int) -> list[GeneratedValues]:
        """Return the values that the function generated before it had received more than this number of events."""
        return [each for each in self.generated if each.after <= events]

    def values(self) -> Iterator[bytes]:
        """Yield every stored value."""
        yield from (call.item for call in self.calls)
        yield from (event.value for event in self.events)
        yield from (each.item for each in self.generated)
        yield from (payload for _, payload in self.signals.values())
        if self.session is not None:
            yield self.session

    def turn_input(
        self, expected: CallEvent | None = None, on_bug: str = "", messages: Sequence[bytes] = ()
    ) -> bytes:
        """Return the `resume` value of the next turn. Without a session, it has the whole history for a replay.

        `expected` is an event that is not committed yet, and `messages` are the encoded messages that are waiting.
        """
        first, calls, retried = max(self.received, 0), [], []
        if self.session is None:
            first, retried = 0, [number for number, call in enumerate(self.calls) if call.is_retried]
            calls = [
                b"\x94"
                + _encode(call.step)
                + call.item
                + _encode(call.location)
                + _encode(call.cancelled_after != NEVER)
                for call in self.calls
            ]
        events = []
        for each in self.events[first:] if expected is None else (*self.events[first:], expected):
            events.append(each.encoded())
        later = (
            (self.python, on_bug, *retried) if on_bug or self.python or retried else ()
        )  # 0.23.0 takes 4 facts.
        facts = _encode((self.seed, self.started_at, self.received, self.outcome, *later))
        parts = (self.session or _NIL) + facts + array_of(calls) + array_of(events)
        generated = [each.item for each in self.generated] if self.session is None and self.generated else []
        if generated or messages:
            return b"\x96" + parts + array_of(generated) + array_of(list(messages))
        return b"\x94" + parts
