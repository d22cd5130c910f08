"""Decides which steps of a replayed execution run, how long they take, and what follows a failure.

No step is really run, and branches are taken as recorded. The replay can diverge from the recording, for example when
an extra retry succeeds. A step then takes its duration from another execution.
"""

from __future__ import annotations

import math
import random
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from node.coordinator.run.retries.failures import may_retry, retry_delay_s
from node.features.optimizer.simulation.recording import (
    AttemptRecording,
    ExecutionRecording,
    ItemPath,
    WorkloadRecording,
)
from node.features.optimizer.simulation.workflow_model import SegmentModel, WorkflowModel
from node.language.messages import RetryPolicy, StepError
from node.language.v2.plan import ERROR_PORT
from node.worker.settings import WorkerSettings

_NO_RETRY: Final = RetryPolicy()
_HANGS_S: Final = WorkerSettings().task_wall_s_max
_INSTANT_ATTEMPT: Final = AttemptRecording(0.0)

AttemptSource = tuple[ExecutionRecording, ItemPath]
"""The recorded execution and loop path that a step's attempts come from."""


class ReplayCursor:
    """Tracks the progress of one replayed execution against its recording."""

    __slots__ = ("failures", "has_diverged", "record")

    def __init__(self, record: ExecutionRecording) -> None:
        self.record = record
        self.failures: dict[tuple[str, ItemPath], tuple[int, AttemptRecording]] = {}  # (count, last failure)
        self.has_diverged = record.has_failures  # The recording may not show which steps follow.


class AttemptSampler:
    """Supplies the attempts for one replay of `recording` through `model`.

    `recorded` is the definition that the recorded executions used.
    """

    def __init__(
        self,
        recording: WorkloadRecording,
        recorded: WorkflowModel,
        model: WorkflowModel,
        takes_s: Mapping[str, float],
    ) -> None:
        self._recording = recording
        self._recorded = recorded
        self._model = model
        self._takes_s = takes_s
        self._rng = random.Random(1)  # noqa: S311
        self._is_same = model.sources == recorded.sources
        self._racing = recorded.outline.racing & model.outline.racing
        self._altered = {step for step in model.steps if self._is_altered(step)}
        self._ports: dict[str, dict[str, list[str]]] = {}
        for (step, port), successors in model.successors.items():
            if port and port != ERROR_PORT:
                self._ports.setdefault(step, {})[port] = successors
        self._last_taken: dict[tuple[str, str], tuple[object, bool]] = {}
        self.without_times: Final[set[str]] = set()
        """Steps that the replay reached, but that have no recorded attempts."""
        self.never_retried: Final[set[str]] = set()
        """Steps that the replay retried after an error that was never retried in the recording."""
        self.hung: Final[set[str]] = set()
        """Steps that timed out in the recording, and were given more time in the replay."""

    def steps_of(
        self,
        cursor: ReplayCursor,
        segment: SegmentModel,
        path: ItemPath,
        results: dict[str, AttemptSource | None],
    ) -> list[tuple[str, AttemptSource]]:
        """Return the steps of the segment that run, and add them to `results`.

        In `results`, None stands for a caught failure.
        """
        found, own = [], (cursor.record, path)
        for step in segment.steps:
            has_run = (step, path) in cursor.record.visits
            follows_recording = (self._is_same and not cursor.has_diverged) or step in self._racing
            if has_run if follows_recording else self._has_input(cursor, step, segment, path, results):
                others = None if has_run else self._recording.visits.get(step)
                source = results[step] = self._rng.choice(others) if others else own
                found.append((step, source))
        return found

    def next(
        self, cursor: ReplayCursor, step: str, path: ItemPath, source: AttemptSource
    ) -> AttemptRecording:
        """Return the step's next attempt."""
        attempts = source[0].visits.get((step, source[1]))
        if attempts is None:
            return self._unrecorded(step)
        attempt = attempts[0]
        if cursor.failures and (failed := cursor.failures.get((step, path))) is not None:
            attempt = (
                attempts[failed[0]]
                if failed[0] < len(attempts)
                else self._sample_retry(step, attempts, *failed)
            )
        return self._as_altered(step, attempt) if step in self._altered else attempt

    def sample_duration_s(self, step: str) -> float:
        """Return the duration of a randomly chosen first attempt of the step."""
        return self._sample_first(step).ran_s

    def record_failure(
        self, cursor: ReplayCursor, step: str, path: ItemPath, attempt: AttemptRecording
    ) -> None:
        """Record that the attempt failed."""
        cursor.has_diverged = True
        cursor.failures[step, path] = cursor.failures.get((step, path), (0,))[0] + 1, attempt

    def pause_s(self, step: str, attempt: AttemptRecording, failures: int) -> float | None:
        """Return the retry delay after failure number `failures`, or None if there is no retry."""
        policy = self._model.steps[step].policy.retry or _NO_RETRY
        recorded_step = self._recorded.steps.get(step)
        before = (recorded_step.policy.retry if recorded_step is not None else None) or _NO_RETRY
        if policy == before and attempt.status == "retried" and failures < policy.max_attempts:
            return attempt.retried_s
        if failures >= policy.max_attempts:
            return None
        was_allowed = may_retry(before, StepError(attempt.code, "", None))
        was_refused = (
            attempt.status in ("failed", "dead_letter") and failures < before.max_attempts and was_allowed
        )
        is_known = attempt.status == "retried" or attempt.code in self._recording.retried_codes
        message = " ".join(before.retry_on) if is_known else ""
        if was_refused or not may_retry(policy, StepError(attempt.code, message, None)):
            return None
        if attempt.status == "retried" and _backoff_settings(policy) == _backoff_settings(before):
            return attempt.retried_s
        return retry_delay_s(policy, failures, self._rng.random())

    def _has_input(
        self,
        cursor: ReplayCursor,
        step: str,
        segment: SegmentModel,
        path: ItemPath,
        results: Mapping[str, AttemptSource | None],
    ) -> bool:
        model = self._model
        for source, port in model.sources[step]:
            if source not in results:
                continue
            result = results[source]
            if result is None:
                if segment.index in model.segment_of[source].caught_by:
                    return True
            elif port is None or (port != ERROR_PORT and self._is_taken(cursor, source, port, path, result)):
                return True
        return not model.sources[step]

    def _is_taken(
        self, cursor: ReplayCursor, step: str, port: str, path: ItemPath, result: AttemptSource
    ) -> bool:
        """Return whether the port is taken.

        The result is cached, because every step after the port needs it, and computing it inspects all of them.
        """
        cache_key, last = (
            (id(cursor.record), path, id(result[0]), result[1]),
            self._last_taken.get((step, port)),
        )
        if last is None or last[0] != cache_key:
            last = self._last_taken[step, port] = cache_key, self._has_taken(cursor, step, port, path, result)
        return last[1]

    def _has_taken(
        self, cursor: ReplayCursor, step: str, port: str, path: ItemPath, result: AttemptSource
    ) -> bool:
        """Infer from the recording whether the step took the port.

        A recorded step took a port if all steps connected to that port ran. A step without history takes the port where
        the recording continues, or else its first port.
        """
        if self._model.segment_of[step].loop and self._model.segment_of[step].steps[0] == step:
            return True
        if step in self._recording.visits:
            successors = self._recorded.successors.get((step, port), ())
            return bool(successors) and all((each, result[1]) in result[0].visits for each in successors)
        ports = self._ports[step]
        followed = (
            at for at, steps in ports.items() if any((each, path) in cursor.record.visits for each in steps)
        )
        return port == next(followed, next(iter(ports)))

    def _unrecorded(self, step: str) -> AttemptRecording:
        if step in self._takes_s:
            return AttemptRecording(self._takes_s[step])
        if (delay_s := self._model.delay_s(step)) is not None:
            return AttemptRecording(0.0, waited_s=delay_s)
        self.without_times.add(step)
        return _INSTANT_ATTEMPT

    def _sample_first(self, step: str) -> AttemptRecording:
        record, path = self._rng.choice(self._recording.visits[step])
        return record.visits[step, path][0]

    def _sample_retry(
        self, step: str, attempts: list[AttemptRecording], failures: int, last: AttemptRecording
    ) -> AttemptRecording:
        """Return an attempt that goes beyond the recorded ones."""
        if not attempts[-1].code:
            return self._sample_first(step)
        if similar := self._recording.retries_after(step, last.code, failures):
            return self._rng.choice(similar)
        self.never_retried.add(step)
        return attempts[-1]

    def _is_altered(self, step: str) -> bool:
        recorded, segment = self._recorded, self._model.segment_of[step]
        return step in recorded.steps and (
            step in self._takes_s
            or self._model.delay_s(step) != recorded.delay_s(step)
            or (
                step == _timeout_step(self._model, segment)
                and segment.timeout_s != recorded.segment_of[step].timeout_s
            )
        )

    def _as_altered(self, step: str, attempt: AttemptRecording) -> AttemptRecording:
        if step in self._takes_s:
            attempt = replace(attempt, ran_s=self._takes_s[step], slowed=1.0)
        if (delay_s := self._model.delay_s(step)) not in (None, self._recorded.delay_s(step)):
            attempt = replace(attempt, waited_s=delay_s)
        segment = self._model.segment_of[step]
        timeout_s, before_s = segment.timeout_s, self._recorded.segment_of[step].timeout_s
        if step != _timeout_step(self._model, segment) or segment.loop:
            return attempt
        is_wait = self._model.steps[step].effect == "wait"
        took_s = attempt.waited_s if is_wait else attempt.ran_s
        if attempt.code and timeout_s > before_s and took_s >= 0.9 * before_s:
            self.hung.add(step)
            took_s = max(_HANGS_S, took_s) if math.isinf(timeout_s) else timeout_s
        elif took_s > timeout_s:
            took_s = timeout_s
            attempt = replace(attempt, status="cut", code="timeout", child="", is_lost=False)
        return replace(attempt, waited_s=took_s) if is_wait else replace(attempt, ran_s=took_s)


def _timeout_step(model: WorkflowModel, segment: SegmentModel) -> str:
    """Return the step that the segment's timeout applies to."""
    return segment.steps[0 if model.steps[segment.steps[0]].effect == "wait" else -1]


def _backoff_settings(policy: RetryPolicy) -> tuple[object, ...]:
    return policy.initial_interval_s, policy.max_interval_s, policy.multiplier, policy.jitter, policy.backoff
