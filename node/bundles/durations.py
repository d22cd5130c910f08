"""How long a step was to wait, where values have decided that: no more of it stays than the events tell. Pure.

The end of such a wait moves to the next moment at which a timer has rung; without one, to a day after the last event.
So it comes before and after the same moves as it did.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from typing import Any, Final

from msgspec.structs import replace

from node.bundles.values import Walk
from node.bundles.words import Words
from node.coordinator.replay.source import Source
from node.coordinator.run import commands as c
from node.coordinator.run.moves import About, Taken
from node.coordinator.state.asked import Asked
from node.coordinator.state.journal import Entry, Kind, steps_of
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Body, Brought, Execution, Stage
from workflow.messages import BREAKPOINT, Ask, ControlPlan, Wait

_DAY_S: Final = 86_400.0
_JUST_S: Final = 1e-5


class Durations(Walk):
    """Of one execution. Its own walk gathers the moments, and adds the definitions to `words`."""

    def __init__(self, source: Source, words: Words) -> None:
        self._words = words
        self._programs: dict[bytes, Program] = {}
        self._rung = {0.0}
        self._limits: set[float] = set()
        """At which a step may have used up its timeout_s: a wait that ends before has to go on doing so."""
        self._first_waits: dict[tuple[str, tuple[int, ...]], float] = {}
        self._left: set[tuple[str, tuple[int, ...], float]] = set()
        self._last = 0.0
        self.source(source)
        self._limits |= {self._first_waits.get((step, path), 0.0) + left for step, path, left in self._left}
        self._last_rung, self._far = max(self._rung), self._last + _DAY_S
        self._moments = sorted(self._rung | {limit - _JUST_S for limit in self._limits})

    def thing(self, thing: Any) -> Any:
        """See Walk."""
        self._last = max(self._last, self.at)
        if self.plan.hash not in self._programs:
            self._programs[self.plan.hash] = Program(self.plan)
            self._words.add(self.plan, self.payload)
        if isinstance(thing, c.TimerFired):
            self._rung.add(self.at)
        elif isinstance(thing, Entry) and thing.kind == Kind.FIRED:
            self._rung.add(thing.at)
        elif isinstance(thing, Attempt) and thing.expires:
            self._limits.add(thing.expires)
        elif isinstance(thing, c.Completed) and thing.result.wait is not None:
            self._first_waits[_first(self.plan, thing.segment), thing.path] = self.at  # it goes backwards
            if (timeout_s := self._programs[self.plan.hash].timeouts[thing.segment]) is not None:
                self._limits.add(self.at + timeout_s)
        elif isinstance(thing, Execution | Body):
            for segment, brought in (thing.brought or {}).items():
                if brought.expires_s is not None:
                    self._left.add((_first(self.plan, segment), thing.path, brought.expires_s))
        return thing

    def hidden(self, thing: Any, walk: Walk) -> Any:
        """Any struct that this other walk comes to."""
        plan = walk.plan

        def is_computed(step: str) -> bool:
            return not self._words.has_fixed_times(plan, step)

        if isinstance(thing, Wait) and is_computed(walk.step_id(thing.step)):
            return replace(
                thing,
                duration_s=self._seconds(walk.at, thing.duration_s),
                until=None if thing.until is None else self._moment(max(thing.until, _JUST_S)),
                ask=self._ask(walk.at, thing.ask),
            )
        if isinstance(thing, Entry) and thing.kind == Kind.WAITING and not _is_held(thing):
            is_fixed = any(not is_computed(step) for _, step in steps_of(thing, plan)[:1])
            return thing if is_fixed else replace(thing, number=self._moment(thing.number))
        if isinstance(thing, Attempt) and thing.stage in (Stage.TIMER, Stage.SIGNAL):
            is_kept = thing.due == thing.expires or not is_computed(_first(plan, thing.segment))
            return thing if is_kept else replace(thing, due=self._moment(thing.due))
        if isinstance(thing, Taken) and thing.about == About.KEYED and isinstance(thing.answer, float):
            is_kept = not is_computed(_first(plan, thing.segment))
            return thing if is_kept else replace(thing, answer=self._moment(thing.answer))
        if isinstance(thing, Asked) and is_computed(_first(plan, thing.segment)):
            return replace(
                thing,
                until=self._moment(thing.until),
                ask=self._ask(thing.since, thing.ask),
                remind_at=thing.remind_at if thing.remind_at <= self._last_rung else self._far,
                escalate_at=thing.escalate_at if thing.escalate_at <= self._last_rung else self._far,
            )
        if isinstance(thing, Execution | Body) and thing.brought:
            brought = dict(thing.brought)
            for segment, each in brought.items():
                if is_computed(step := _first(plan, segment)):
                    brought[segment] = self._brought(self._first_waits.get((step, thing.path)), each)
            return replace(thing, brought=brought)
        return thing

    def _moment(self, due: float) -> float:
        """0 is none."""
        at = bisect_left(self._moments, due)
        return due and (self._moments[at] if at < len(self._moments) else self._far)

    def _seconds(self, since: float, seconds: float | None) -> float | None:
        if seconds is None or not seconds > 0:
            return seconds and 0.0
        due = self._moment(since + seconds)
        seconds = due - since
        while since + seconds > due:
            seconds = math.nextafter(seconds, 0.0)
        return seconds

    def _ask(self, since: float, ask: Ask | None) -> Ask | None:
        """Reminders that have come tell their rhythm."""
        if ask is None:
            return None
        remind_s, escalate_s = [
            each if not each or since + each <= self._last_rung else self._far - since
            for each in (ask.remind_s, ask.escalate_s)
        ]
        return replace(ask, remind_s=remind_s, escalate_s=escalate_s)

    def _brought(self, waits_at: float | None, brought: Brought) -> Brought:
        left_s = brought.left_s and _DAY_S if waits_at is None else self._seconds(waits_at, brought.left_s)
        return replace(brought, left_s=left_s, until=brought.until and self._moment(brought.until))


def _is_held(entry: Entry) -> bool:
    return (entry.text or "").startswith(BREAKPOINT)


def _first(plan: ControlPlan, segment: int) -> str:
    """What waits begins its segment. A closed question may name one of the definition before a migration."""
    return plan.step_ids[plan.segments[segment].steps[0]] if 0 <= segment < len(plan.segments) else ""
