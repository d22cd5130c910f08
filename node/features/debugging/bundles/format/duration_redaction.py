"""Redacts wait durations that were computed from values, so they reveal no more than the events do. Pure.

The end of such a wait moves to the next time that a timer fired, or else to one day after the last event. Its order
relative to the recorded moves does not change.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.recordings.recorded_events import LookupKind, LookupResult
from node.coordinator.state.executions.approval_request import ApprovalRequest
from node.coordinator.state.executions.execution import Attempt, Execution, InheritedProgress, LoopBody, Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, steps_of
from node.coordinator.state.executions.program import Program
from node.features.debugging.bundles.format.visitor import RecordingVisitor
from node.features.debugging.bundles.format.vocabulary import PublicVocabulary
from node.features.debugging.recordings.source import RecordingSource
from node.language.messages import BREAKPOINT, ApprovalPrompt, ControlPlan, Wait

_DAY_S: Final = 86_400.0
_EPSILON_S: Final = 1e-5


class DurationRedactor(RecordingVisitor):
    """Redacts the durations of one execution.

    The constructor visits the recording to collect timer times, and adds the definitions to `vocabulary`.
    """

    def __init__(self, source: RecordingSource, vocabulary: PublicVocabulary) -> None:
        self._vocabulary = vocabulary
        self._programs: dict[bytes, Program] = {}
        self._fired_times = {0.0}
        self._limits: set[float] = set()
        """The times at which a step's `timeout_s` may expire. A wait that ended before one must still end
        before it.
        """
        self._first_waits: dict[tuple[str, tuple[int, ...]], float] = {}
        self._left: set[tuple[str, tuple[int, ...], float]] = set()
        self._last = 0.0
        self.source(source)
        self._limits |= {self._first_waits.get((step, path), 0.0) + left for step, path, left in self._left}
        self._last_fired, self._far = max(self._fired_times), self._last + _DAY_S
        self._boundaries = sorted(self._fired_times | {limit - _EPSILON_S for limit in self._limits})

    def struct(self, struct: Any) -> Any:
        """Collect the timer times and deadlines in a struct."""
        self._last = max(self._last, self.at)
        if self.plan.hash not in self._programs:
            self._programs[self.plan.hash] = Program(self.plan)
            self._vocabulary.add(self.plan, self.payload)
        if isinstance(struct, c.TimerFired):
            self._fired_times.add(self.at)
        elif isinstance(struct, JournalEntry) and struct.kind == EntryKind.FIRED:
            self._fired_times.add(struct.at)
        elif isinstance(struct, Attempt) and struct.expires:
            self._limits.add(struct.expires)
        elif isinstance(struct, c.Completed) and struct.result.wait is not None:
            # moves are visited in reverse
            self._first_waits[_first_step(self.plan, struct.segment), struct.path] = self.at
            if (timeout_s := self._programs[self.plan.hash].timeouts[struct.segment]) is not None:
                self._limits.add(self.at + timeout_s)
        elif isinstance(struct, Execution | LoopBody):
            for segment, fork_progress in (struct.inherited or {}).items():
                if fork_progress.expires_s is not None:
                    self._left.add((_first_step(self.plan, segment), struct.path, fork_progress.expires_s))
        return struct

    def redact(self, struct: Any, visitor: RecordingVisitor) -> Any:
        """Return the struct that `visitor` is visiting, with its computed durations redacted."""
        plan = visitor.plan

        def is_computed(step: str) -> bool:
            return not self._vocabulary.has_fixed_times(plan, step)

        if isinstance(struct, Wait) and is_computed(visitor.step_id(struct.step)):
            return replace(
                struct,
                duration_s=self._seconds(visitor.at, struct.duration_s),
                until=None if struct.until is None else self._round_up(max(struct.until, _EPSILON_S)),
                ask=self._redact_approval(visitor.at, struct.ask),
            )
        if (
            isinstance(struct, JournalEntry)
            and struct.kind == EntryKind.WAITING
            and not _is_breakpoint(struct)
        ):
            is_fixed = any(not is_computed(step) for _, step in steps_of(struct, plan)[:1])
            return struct if is_fixed else replace(struct, number=self._round_up(struct.number))
        if isinstance(struct, Attempt) and struct.stage in (Stage.TIMER, Stage.SIGNAL):
            is_unchanged = struct.due == struct.expires or not is_computed(_first_step(plan, struct.segment))
            return struct if is_unchanged else replace(struct, due=self._round_up(struct.due))
        if (
            isinstance(struct, LookupResult)
            and struct.about == LookupKind.KEYED
            and isinstance(struct.answer, float)
        ):
            is_unchanged = not is_computed(_first_step(plan, struct.segment))
            return struct if is_unchanged else replace(struct, answer=self._round_up(struct.answer))
        if isinstance(struct, ApprovalRequest) and is_computed(_first_step(plan, struct.segment)):
            return replace(
                struct,
                until=self._round_up(struct.until),
                ask=self._redact_approval(struct.since, struct.ask),
                remind_at=struct.remind_at if struct.remind_at <= self._last_fired else self._far,
                escalate_at=struct.escalate_at if struct.escalate_at <= self._last_fired else self._far,
            )
        if isinstance(struct, Execution | LoopBody) and struct.inherited:
            fork_progress = dict(struct.inherited)
            for segment, each in fork_progress.items():
                if is_computed(step := _first_step(plan, segment)):
                    fork_progress[segment] = self._redact_inherited(
                        self._first_waits.get((step, struct.path)), each
                    )
            return replace(struct, inherited=fork_progress)
        return struct

    def _round_up(self, due: float) -> float:
        """Round a time up to the next boundary. Zero means no time, and is unchanged."""
        at = bisect_left(self._boundaries, due)
        return due and (self._boundaries[at] if at < len(self._boundaries) else self._far)

    def _seconds(self, since: float, seconds: float | None) -> float | None:
        if seconds is None or not seconds > 0:
            return seconds and 0.0
        due = self._round_up(since + seconds)
        seconds = due - since
        while since + seconds > due:
            seconds = math.nextafter(seconds, 0.0)
        return seconds

    def _redact_approval(self, since: float, ask: ApprovalPrompt | None) -> ApprovalPrompt | None:
        """Redact reminder and escalation intervals, unless they have elapsed and the events already reveal them."""
        if ask is None:
            return None
        remind_s, escalate_s = [
            each if not each or since + each <= self._last_fired else self._far - since
            for each in (ask.remind_s, ask.escalate_s)
        ]
        return replace(ask, remind_s=remind_s, escalate_s=escalate_s)

    def _redact_inherited(
        self, waits_at: float | None, fork_progress: InheritedProgress
    ) -> InheritedProgress:
        left_s = (
            fork_progress.left_s and _DAY_S
            if waits_at is None
            else self._seconds(waits_at, fork_progress.left_s)
        )
        return replace(
            fork_progress, left_s=left_s, until=fork_progress.until and self._round_up(fork_progress.until)
        )


def _is_breakpoint(entry: JournalEntry) -> bool:
    return (entry.text or "").startswith(BREAKPOINT)


def _first_step(plan: ControlPlan, segment: int) -> str:
    """Return the segment's first step, which is the one that waits.

    Return "" if there is no such segment: a closed approval may refer to the definition before a migration.
    """
    return plan.step_ids[plan.segments[segment].steps[0]] if 0 <= segment < len(plan.segments) else ""
