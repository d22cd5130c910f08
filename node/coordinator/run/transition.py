"""`Transition`, the context that every rule receives while one batch is applied."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final

from node.authorization.caller import LoggedCaller
from node.coordinator.run.recordings.recorded_events import LATER, LookupKind, RecordedEvent
from node.coordinator.run.recordings.recorder import Recorder
from node.coordinator.run.rule_observer import RuleObserver
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.change_requests import ChangeRequest, RequestKey
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.execution import (
    Attempt,
    Execution,
    LoopBody,
    LoopState,
    ParentAttempt,
    Scope,
)
from node.coordinator.state.executions.key_index import BusinessKey
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.flow_control.slots import SlotKey, SlotLocation
from node.coordinator.state.state import State, StoredDefinition
from node.language.messages import StepError
from node.values.references import REFERENCE_MARKER

_GOLDEN: Final = 0.6180339887498949


class Transition(ApplyContext, ABC):
    """The `ApplyContext` of one batch, with its recorder, its source of randomness and the work left for its end."""

    __slots__ = (
        "_chance",
        "_draws",
        "advancing",
        "beginning",
        "caller",
        "carried",
        "freed_keys",
        "keys_to_settle",
        "observer",
        "recorder",
        "slots_of",
        "without_rate",
    )

    def __init__(self, state: State, fx: Effects, now: float, chance: float) -> None:
        self.state, self.fx, self.now = state, fx, now  # inlines the base class's `__init__` to save 0.25 µs
        self._chance = chance
        self._draws = 0
        self.caller: LoggedCaller | None = None
        """The caller of the current command, or None for an internal command."""
        self.advancing: LoopState | None = None
        """The loop whose bodies are being opened."""
        self.slots_of: dict[str, tuple[Execution, Program, list[SlotLocation]]] = {}
        """The executions whose slots need checking, and the locations that may have changed.

        Their programs are included, because an ended execution may have been the last user of its definition.
        """
        self.keys_to_settle: tuple[SlotKey, ...] = ()
        """Further concurrency keys whose waiters may be admitted at the end of the batch."""
        self.freed_keys: tuple[BusinessKey, ...] = ()
        """The business keys that go to their next waiter at the end of the batch."""
        self.without_rate: list[tuple[Execution, Program, Scope, Attempt, str]] = []
        """The steps that fail at the end of the batch because their rate limiter is full, each with the message."""
        self.carried: list[tuple[int, RequestKey, ChangeRequest | None]] = []
        """(command index, key of its change request, the request's previous state). See `ClaimChangeRequest`."""
        self.recorder = Recorder(state, fx, now)
        self.observer: RuleObserver | None = None
        self.beginning: Execution | None = None
        """The child that is being started. If it ends immediately, its parent is still in the middle of an event."""

    def find(
        self, execution_id: str, segment: int, path: tuple[int, ...], number: int, by: Command | RecordedEvent
    ) -> tuple[Execution, Program, Scope, Attempt] | None:
        """Find an attempt and `touch` its execution with `by`. If the attempt is not current, count that and return
        None.
        """
        x = self.state.executions.get(execution_id)
        if x is not None:
            program = self.state.definitions[x.plan].program
            scope = scope_at(x, program, segment, path)
            if scope is not None:
                attempt = scope.attempts.get(segment)
                if attempt is not None and attempt.number == number:
                    # The recording lacks a saved heartbeat, which may outlast the attempt. An image includes it.
                    self.touch(x, by if by is LATER or attempt.heartbeat_at is None else None)
                    return x, program, scope, attempt
        self.fx.dropped += 1
        return None

    def count_bytes(self, x: Execution, size: int) -> None:
        """Add `size`, which may be negative, to the bytes that the execution holds."""
        x.held += size
        self.state.held += size
        self.state.tenants[x.tenant][1] += size

    def retain_payloads(self, x: Execution, value: bytes) -> None:
        """Retain the payloads in a value while the execution is live. Call this for every value that it receives."""
        if REFERENCE_MARKER in value:
            if x.payloads is None:
                x.payloads = {}
            self.state.payloads.add_references(x.tenant, x.payloads, value)

    def draw(self) -> float:
        """Return the batch's next pseudo-random number in [0, 1), stepping from its `chance` by the golden ratio."""
        self._draws += 1
        return (self._chance + self._draws * _GOLDEN) % 1.0

    def touch(self, x: Execution, by: Command | RecordedEvent | None = None) -> None:
        """Mark an execution as changed, and record the cause `by`. Call this before changing anything in it."""
        state = self.state
        state.before_change(x)
        self.fx.touched.append(x)
        self.watch_slots(x)
        if x.stopwatch is not None:
            update_stopwatch(x, self.now)
        if by is not LATER and x.recording:
            self.recorder.record_cause(x, by)

    def read_external[*More, A](
        self,
        kind: LookupKind,
        lookup: Callable[[Transition, Execution, Scope, Attempt, *More], A],
        x: Execution,
        scope: Scope,
        attempt: Attempt,
        *more: *More,
    ) -> A:
        """Look up state outside the execution, and record the result. An event may access such state only this way.

        `lookup` may change shared tables, but not `x`. It returns a plain value, or None in the default case. A replay
        reads the recorded result instead of calling it.
        """
        result = lookup(self, x, scope, attempt, *more)
        return self.recorder.record_lookup(kind, result, x, scope, attempt)

    def watch_slots(self, x: Execution) -> None:
        """Have the execution's slots checked at the end of the batch, because a caller of `touch` may change them."""
        program = self.state.definitions[x.plan].program
        if program.has_slots or x.starter is not None or (x.ancestors and self.state.slots.waited_for(x.id)):
            found = self.slots_of.get(x.id)
            if (
                found is None or found[0] is not x
            ):  # the execution has ended and was revived under the same id
                self.slots_of[x.id] = (x, program, found[2] if found is not None else [])

    def mark_slot_changed(self, x: Execution, scope: Scope, segment: int) -> None:
        """Record that a step starts or stops holding, or waiting for, a slot."""
        if x.id in self.slots_of:
            self.slots_of[x.id][2].append((segment, scope.path))

    # A rule imports only the rules below it. These methods lead back up, or differ during a replay.

    @abstractmethod
    def body_ended(
        self, x: Execution, program: Program, scope: LoopBody, result: bytes, error: StepError | None
    ) -> None:
        """Continue the loop or approval whose body has ended."""

    @abstractmethod
    def cancel_function(self, x: Execution, program: Program, error: StepError | None) -> bool:
        """Pass a cancellation on to the execution's function. Return False if the function cannot run."""

    @abstractmethod
    def decide_race(self, x: Execution, program: Program, scope: Scope, race: int, winner: int) -> None:
        """Give a race that has just been opened its winner, and cancel the losers."""

    @abstractmethod
    def conclude(self, x: Execution, program: Program, outcome: str, error: StepError | None) -> None:
        """End the normal flow of an execution that has a `Saga`, and begin its cleanup."""

    @abstractmethod
    def advance_cleanup(self, x: Execution, program: Program) -> None:
        """Start the next compensation or the `finally` steps, or end the execution, if it is time to."""

    @abstractmethod
    def restart(self, x: Execution, program: Program) -> None:
        """End an execution that has reached a `restart` step, and start its successor."""

    @abstractmethod
    def notify_parent(self, x: Execution, parent: ParentAttempt, definition: StoredDefinition) -> None:
        """Continue the step that waits for a child execution that has ended."""

    @abstractmethod
    def notify_trigger(self, x: Execution, trigger: TriggerOrigin) -> None:
        """Notify the trigger that its execution has ended."""

    @abstractmethod
    def queue_again(self, x: Execution, program: Program) -> None:
        """Let a retried or forked execution wait for admission."""

    @abstractmethod
    def settle_slots(self) -> None:
        """Assign the concurrency slots and business keys that the batch has requested or released so far."""
