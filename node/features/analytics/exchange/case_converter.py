"""Converts the traces of an imported event log into rows. This module does no I/O.

`path` lists every event in file order. A row in `steps` is one instance of an activity: the `schedule`, `start` and
`complete` events with the same name form one row. An unmatched event becomes a row with zero duration.

The critical path starts at the row that ended last, and repeatedly goes back to the last row that had ended when the
current one started. A log does not record what was waited for, so the time between two rows counts as `waited_s`, or as
`queued_s` from the `schedule` event onward.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_right
from collections import Counter, deque
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from node.features.analytics.exchange import limits
from node.features.analytics.exchange.xes_reader import (
    INSTANCE,
    NAME,
    RESOURCE,
    START_TIME,
    TIME,
    TRANSITION,
    XesEvent,
    XesTrace,
    invalid_log_error,
    log_limit_error,
)
from node.features.analytics.schema import IMPORTED, ExecutionRow, RowBatch, StepRow

NOTES: Final = {
    "empty_cases": "cases without events (skipped)",
    "stray_events": "events outside any case (skipped)",
    "unnamed_cases": "cases without a name (named by their number)",
    "repeated_names": "cases with a duplicate name (their number was appended)",
    "unnamed_events": "events without a name",
    "untimed_events": "events without a time (given the time of an adjacent event, or 1970)",
    "zoneless_times": "times without a time zone (read as UTC)",
    "left_attributes": "case attributes that are too long or too many (not imported as facts)",
}
UNNAMED: Final = "(without a name)"
facts_max: Final = 20
fact_bytes_max: Final = 200
"""The size limit of a fact. This limit and `facts_max` match those for a workflow's facts."""

_STATUSES: Final = ("completed", "failed", "cancelled", "terminated")
_STATUS_BY_END_TRANSITION: Final = {
    "complete": "completed",
    "ate_abort": "failed",
    "pi_abort": "failed",
    "withdraw": "stopped",
    "autoskip": "stopped",
    "manualskip": "stopped",
}
_INTERMEDIATE_TRANSITIONS: Final = ("assign", "reassign", "suspend", "resume")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_SLASHES: Final = re.compile(r"^([0-9]{4})/([0-9]{2})/")
_ZONE_NAME: Final = re.compile(r"\[[\w/+-]+\]$")  # Java's ZonedDateTime appends this to the offset.
_MIDNIGHT: Final = re.compile(r"(?<=[T ])24(?=:00:00)")


@dataclass(slots=True)
class _ActivityInstance:
    """One instance of an activity. Times are in microseconds."""

    name: str
    ended: int
    scheduled: int | None = None
    started: int | None = None
    resource: str | None = None
    status: str = "stopped"  # Replaced if the log has an end event.

    @property
    def began(self) -> int:
        return self.ended if self.started is None else min(self.started, self.ended)


class CaseConverter:
    """Converts the cases of one log. `notes` counts deviations from XES, by the keys of `NOTES`."""

    def __init__(self, tenant: str, workflow: str) -> None:
        self._tenant = tenant
        self._workflow = workflow
        self._used_names: set[int] = set()  # hashes of names
        self.count = self.events = 0
        self.notes: Counter[str] = Counter()

    def add(self, trace: XesTrace, rows: RowBatch) -> None:
        """Append the rows of one trace to `rows`. Raises RequestInvalid or TooLarge."""
        if not trace.events:
            self.notes["empty_cases"] += 1
            return
        self.count += 1
        self.events += len(trace.events)
        if self.count > limits.cases_max:
            raise log_limit_error(limits.cases_max, "cases", "cases_max")
        if self.events > limits.events_max:
            raise log_limit_error(limits.events_max, "events", "events_max")
        path, times = [self._activity(event) for event in trace.events], self._times(trace.events)
        instances = self._activity_instances(trace.events, path, times)
        began, ended = min(*times, *(instance.began for instance in instances)), max(times)
        status = trace.attributes.get("status", "")
        execution = ExecutionRow(
            f"{self._workflow}/{self._name(trace)}",
            self.count,
            self._tenant,
            self._workflow,
            None,
            IMPORTED,
            status if status in _STATUSES else "completed",
            began,
            ended,
            (ended - began) / 1e6,
            attempts=len(instances),
            path=path,
            path_counts=[1] * len(path),
        )
        execution.facts, execution.figures = self._facts(trace)
        rows.steps += _build_step_rows(execution, instances)
        rows.executions.append(execution)

    def _name(self, trace: XesTrace) -> str:
        name = _check_name_length(trace.line, trace.attributes.get(NAME, ""))
        if not name:
            self.notes["unnamed_cases"] += 1
            name = f"#{self.count}"
        elif hash(name) in self._used_names:
            self.notes["repeated_names"] += 1
        while hash(name) in self._used_names:
            name += f"#{self.count}"
        self._used_names.add(hash(name))
        return name

    def _activity(self, event: XesEvent) -> str:
        if name := event.attributes.get(NAME):
            return _check_name_length(event.line, name)
        self.notes["unnamed_events"] += 1
        return UNNAMED

    def _times(self, events: list[XesEvent]) -> list[int]:
        found = [self._time(event, TIME) for event in events]
        last, times = next((time for time in found if time is not None), 0), []
        for time in found:
            if time is None:
                self.notes["untimed_events"] += 1
            last = last if time is None else time
            times.append(last)
        return times

    def _time(self, event: XesEvent, key: str) -> int | None:
        text = event.attributes.get(key, "").strip()
        if not text or text == "NaT":  # pandas writes NaT for a missing time.
            return None
        try:
            parsed = datetime.fromisoformat(text)
        except ValueError:
            parsed = _parse_nonstandard_time(event.line, text)
        if parsed.year in (1, 9999):  # Databases and .NET use these years for "never".
            return None
        if parsed.tzinfo is None:
            self.notes["zoneless_times"] += 1
            parsed = parsed.replace(tzinfo=UTC)
        return (parsed - _EPOCH) // _MICROSECOND

    def _activity_instances(
        self, events: list[XesEvent], path: list[str], times: list[int]
    ) -> list[_ActivityInstance]:
        """Group events into activity instances, ordered by end time."""
        instances: list[_ActivityInstance] = []
        pending: dict[tuple[str, str], tuple[deque[_ActivityInstance], deque[_ActivityInstance]]] = {}
        for at in sorted(range(len(events)), key=times.__getitem__):
            event, time = events[at], times[at]
            transition = event.attributes.get(TRANSITION, "").strip().lower()
            key = path[at], event.attributes.get(INSTANCE, "")
            scheduled, started = pending.get(key) or pending.setdefault(key, (deque(), deque()))
            if transition == "start" and scheduled:
                instance = scheduled.popleft()
            elif transition in _STATUS_BY_END_TRANSITION and (started or scheduled):
                instance = (started or scheduled).popleft()
            elif transition in _INTERMEDIATE_TRANSITIONS and (started or scheduled):
                instance = (started or scheduled)[0]
            else:
                instances.append(instance := _ActivityInstance(path[at], time))
            instance.ended = time
            instance.resource = (
                _check_name_length(event.line, event.attributes.get(RESOURCE, "")) or instance.resource
            )
            if transition == "start":
                instance.started = time
                started.append(instance)
            elif transition == "schedule" or (
                transition in _INTERMEDIATE_TRANSITIONS and not (started or scheduled)
            ):
                instance.scheduled = time
                scheduled.append(instance)
            elif transition not in _INTERMEDIATE_TRANSITIONS:
                instance.status = _STATUS_BY_END_TRANSITION.get(transition, "completed")
                if instance.started is None:
                    instance.started = self._time(event, START_TIME)
        return sorted(instances, key=lambda work: (work.ended, work.began))

    def _facts(self, trace: XesTrace) -> tuple[dict[str, str], dict[str, float]]:
        facts: dict[str, str] = {}
        figures: dict[str, float] = {}
        for key, value in trace.attributes.items():
            if key == NAME:
                continue
            if len(facts) == facts_max or max(len(key.encode()), len(value.encode())) > fact_bytes_max:
                self.notes["left_attributes"] += 1
                continue
            facts[key] = value
            if key in trace.numbers and (number := _number(value)) is not None:
                figures[key] = number
        return facts, figures


def _build_step_rows(execution: ExecutionRow, instances: list[_ActivityInstance]) -> list[StepRow]:
    """Return the step rows of a case, and set the time categories of its execution row."""
    ends = [instance.ended for instance in instances]
    before = [bisect_right(ends, instance.began, hi=at) - 1 for at, instance in enumerate(instances)]
    steps = []
    for instance, other in zip(instances, before, strict=True):
        ready = ends[other] if other >= 0 else execution.accepted_at
        queued = 0 if instance.scheduled is None else max(instance.began - max(instance.scheduled, ready), 0)
        about = (execution.id, execution.tenant, execution.workflow, None, IMPORTED, execution.ended_at)
        row = StepRow(
            *about,
            0,
            instance.name,
            None,
            (),
            1,
            instance.status,
            ready,
            instance.ended,
            0.0,
            node=instance.resource,
        )
        row.ran_s, row.queued_s = (instance.ended - instance.began) / 1e6, queued / 1e6
        row.waited_s = (instance.began - ready - queued) / 1e6
        steps.append(row)
    at = len(steps) - 1
    while at >= 0:
        steps[at].critical, at = True, before[at]
    critical = [row for row in steps if row.critical]
    execution.ran_s = round(math.fsum(row.ran_s for row in critical), 6)
    execution.queued_s = round(math.fsum(row.queued_s for row in critical), 6)
    execution.waited_s = round(math.fsum(row.waited_s for row in critical), 6)
    steps.sort(key=lambda row: row.ready_at)
    for seq, row in enumerate(steps, 1):
        row.seq = seq
    return steps


def _check_name_length(line: int, name: str) -> str:
    if len(name) > limits.name_chars_max:
        raise invalid_log_error(
            line, f"a name has more than {limits.name_chars_max} characters (limit: name_chars_max)"
        )
    return name


def _parse_nonstandard_time(line: int, text: str) -> datetime:
    normalized, midnights = _MIDNIGHT.subn("00", _SLASHES.sub(r"\1-\2-", _ZONE_NAME.sub("", text)).upper())
    try:
        return datetime.fromisoformat(normalized) + timedelta(days=midnights)
    except ValueError, OverflowError:
        raise invalid_log_error(
            line, f"{text[:50]!r} is not a valid XES timestamp; use the form 2026-11-01T08:00:00+01:00"
        ) from None


def _number(text: str) -> float | None:
    try:
        number = float(text)
    except ValueError:
        return None
    return number if math.isfinite(number) else None
