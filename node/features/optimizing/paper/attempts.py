"""Which steps of a replayed execution run, what their attempts take, and what follows a failure.

No step is run. Ports are taken as they were; where the replay leaves the recording, as when another attempt cures a
failure, a step takes what it took in some other execution.
"""

from __future__ import annotations

import math
import random
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from node.coordinator.run.failures import may_retry, retry_delay_s
from node.features.optimizing.paper.course import Course, Leg
from node.features.optimizing.paper.recording import Path, Record, Recording, Try
from node.worker.settings import WorkerSettings
from workflow.level2.plan import ERROR_PORT
from workflow.messages import RetryPolicy, StepError

_ONCE: Final = RetryPolicy()
_HANGS_S: Final = WorkerSettings().task_wall_s_max
_NO_TIME: Final = Try(0.0)

Source = tuple[Record, Path]
"""Whose attempts a step has."""


class Walk:
    """One execution on its way through a definition."""

    __slots__ = ("failures", "has_left", "record")

    def __init__(self, record: Record) -> None:
        self.record = record
        self.failures: dict[tuple[str, Path], tuple[int, Try]] = {}  # (how many, the last)
        self.has_left = record.has_failures  # the recording may not tell which steps follow


class Attempts:
    """For one replay of `recording`, which was made with `recorded`, through `course`."""

    def __init__(
        self, recording: Recording, recorded: Course, course: Course, takes_s: Mapping[str, float]
    ) -> None:
        self._recording = recording
        self._recorded = recorded
        self._course = course
        self._takes_s = takes_s
        self._chance = random.Random(1)  # noqa: S311
        self._is_same = course.sources == recorded.sources
        self._altered = {step for step in course.steps if self._is_altered(step)}
        self._ports: dict[str, dict[str, list[str]]] = {}
        for (step, port), behind in course.behind.items():
            if port and port != ERROR_PORT:
                self._ports.setdefault(step, {})[port] = behind
        self._last_taken: dict[tuple[str, str], tuple[object, bool]] = {}
        self.without_times: Final[set[str]] = set()
        """Steps that were reached, and have never run."""
        self.never_again: Final[set[str]] = set()
        """Steps that were tried again after an error that no recorded attempt has followed."""
        self.hung: Final[set[str]] = set()
        """Steps that were given longer than the timeout that had ended them."""

    def steps_of(
        self, walk: Walk, leg: Leg, path: Path, results: dict[str, Source | None]
    ) -> list[tuple[str, Source]]:
        """Those that run. They are put into `results`, in which None is a failure that was caught."""
        found, own = [], (walk.record, path)
        for step in leg.steps:
            has_run = (step, path) in walk.record.visits
            is_as_it_was = self._is_same and not walk.has_left
            if has_run if is_as_it_was else self._is_fed(walk, step, leg, path, results):
                others = None if has_run else self._recording.visits.get(step)
                source = results[step] = self._chance.choice(others) if others else own
                found.append((step, source))
        return found

    def next(self, walk: Walk, step: str, path: Path, source: Source) -> Try:
        """The attempt of a step whose turn it is."""
        tries = source[0].visits.get((step, source[1]))
        if tries is None:
            return self._unrecorded(step)
        made = tries[0]
        if walk.failures and (failed := walk.failures.get((step, path))) is not None:
            made = tries[failed[0]] if failed[0] < len(tries) else self._further(step, tries, *failed)
        return self._as_altered(step, made) if step in self._altered else made

    def drawn_s(self, step: str) -> float:
        """What some first attempt of it took."""
        return self._first(step).ran_s

    def failed(self, walk: Walk, step: str, path: Path, made: Try) -> None:
        """This attempt has."""
        walk.has_left = True
        walk.failures[step, path] = walk.failures.get((step, path), (0,))[0] + 1, made

    def pause_s(self, step: str, made: Try, failures: int) -> float | None:
        """Until the attempt that follows this failure, which is number `failures`; None: none does."""
        policy = self._course.steps[step].policy.retry or _ONCE
        placed = self._recorded.steps.get(step)
        before = (placed.policy.retry if placed is not None else None) or _ONCE
        if policy == before and made.status == "retried" and failures < policy.max_attempts:
            return made.retried_s
        if failures >= policy.max_attempts:
            return None
        was_allowed = may_retry(before, StepError(made.code, "", None))
        was_refused = (
            made.status in ("failed", "dead_letter") and failures < before.max_attempts and was_allowed
        )
        is_known = made.status == "retried" or made.code in self._recording.retried
        message = " ".join(before.retry_on) if is_known else ""
        if was_refused or not may_retry(policy, StepError(made.code, message, None)):
            return None
        if made.status == "retried" and _waits_of(policy) == _waits_of(before):
            return made.retried_s
        return retry_delay_s(policy, failures, self._chance.random())

    def _is_fed(
        self, walk: Walk, step: str, leg: Leg, path: Path, results: Mapping[str, Source | None]
    ) -> bool:
        course = self._course
        for source, port in course.sources[step]:
            if source not in results:
                continue
            result = results[source]
            if result is None:
                if leg.index in course.leg_of[source].caught_by:
                    return True
            elif port is None or (port != ERROR_PORT and self._is_taken(walk, source, port, path, result)):
                return True
        return not course.sources[step]

    def _is_taken(self, walk: Walk, step: str, port: str, path: Path, result: Source) -> bool:
        """Each of the steps behind a port asks, and the answer looks at all of them."""
        of, last = (id(walk.record), path, id(result[0]), result[1]), self._last_taken.get((step, port))
        if last is None or last[0] != of:
            last = self._last_taken[step, port] = of, self._has_taken(walk, step, port, path, result)
        return last[1]

    def _has_taken(self, walk: Walk, step: str, port: str, path: Path, result: Source) -> bool:
        """A recorded step has taken a port if all behind that have run. One that never ran leads where the recording
        goes on, or else through its first port."""
        if self._course.leg_of[step].loop and self._course.leg_of[step].steps[0] == step:
            return True
        if step in self._recording.visits:
            behind = self._recorded.behind.get((step, port), ())
            return bool(behind) and all((each, result[1]) in result[0].visits for each in behind)
        ports = self._ports[step]
        going_on = (
            at for at, steps in ports.items() if any((each, path) in walk.record.visits for each in steps)
        )
        return port == next(going_on, next(iter(ports)))

    def _unrecorded(self, step: str) -> Try:
        if step in self._takes_s:
            return Try(self._takes_s[step])
        if (delay_s := self._course.delay_s(step)) is not None:
            return Try(0.0, waited_s=delay_s)
        self.without_times.add(step)
        return _NO_TIME

    def _first(self, step: str) -> Try:
        record, path = self._chance.choice(self._recording.visits[step])
        return record.visits[step, path][0]

    def _further(self, step: str, tries: list[Try], failures: int, last: Try) -> Try:
        """One more than were recorded."""
        if not tries[-1].code:
            return self._first(step)
        if like := self._recording.again(step, last.code, failures):
            return self._chance.choice(like)
        self.never_again.add(step)
        return tries[-1]

    def _is_altered(self, step: str) -> bool:
        recorded, leg = self._recorded, self._course.leg_of[step]
        return step in recorded.steps and (
            step in self._takes_s
            or self._course.delay_s(step) != recorded.delay_s(step)
            or (step == _bounded(self._course, leg) and leg.bound_s != recorded.leg_of[step].bound_s)
        )

    def _as_altered(self, step: str, made: Try) -> Try:
        if step in self._takes_s:
            made = replace(made, ran_s=self._takes_s[step], slowed=1.0)
        if (delay_s := self._course.delay_s(step)) not in (None, self._recorded.delay_s(step)):
            made = replace(made, waited_s=delay_s)
        leg = self._course.leg_of[step]
        bound_s, before_s = leg.bound_s, self._recorded.leg_of[step].bound_s
        if step != _bounded(self._course, leg) or leg.loop:
            return made
        is_wait = self._course.steps[step].effect == "wait"
        took_s = made.waited_s if is_wait else made.ran_s
        if made.code and bound_s > before_s and took_s >= 0.9 * before_s:
            self.hung.add(step)
            took_s = max(_HANGS_S, took_s) if math.isinf(bound_s) else bound_s
        elif took_s > bound_s:
            took_s = bound_s
            made = replace(made, status="cut", code="timeout", child="", is_lost=False)
        return replace(made, waited_s=took_s) if is_wait else replace(made, ran_s=took_s)


def _bounded(course: Course, leg: Leg) -> str:
    """The step that a timeout is about."""
    return leg.steps[0 if course.steps[leg.steps[0]].effect == "wait" else -1]


def _waits_of(policy: RetryPolicy) -> tuple[object, ...]:
    return policy.initial_interval_s, policy.max_interval_s, policy.multiplier, policy.jitter, policy.backoff
