"""Looks up the timetable and the past times of a stored schedule."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.authorization.tenants import key_of
from node.cluster.classified_data import classified_data
from node.coordinator.state.state import State, StoredDefinition
from node.features.triggers.definition import ScheduleDefinition, definition_of
from node.features.triggers.input_mapping import DeclaredInputs, inputs_declared_by
from node.features.triggers.planner import Timetable
from node.features.triggers.recurrence.calendar import BusinessCalendar, parse_calendar
from node.features.triggers.recurrence.clock_changes import TZDATA_VERSION
from node.features.triggers.recurrence.rules import RecurrenceRule
from node.features.triggers.recurrence.watermarks import watermark_at
from node.features.triggers.rows import CALENDARS, Key, Schedule, decode_log_entry, log_owner_of
from node.language.messages import ControlPlan
from node.schema.feature_levels import LEVEL_0_24
from node.values.classified_format import merge_classes
from node.values.classified_inputs import classes_in
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LOG_PAGE_SIZE: Final = 500
_LOOK_BACK_S: Final = (120.0, 7_200.0, 2 * 86_400.0, 40 * 86_400.0, 400 * 86_400.0, 3_660 * 86_400.0)


def load_timetable(state: State, key: Key, schedule: Schedule) -> Timetable:
    """Return the timetable of a stored schedule.

    Raises `ScheduleInvalid` if the schedule needs a newer release or newer time zone data than this node has.
    """
    definition = definition_of(schedule.definition)
    row = CALENDARS.of(state).get((key[0], schedule.calendar)) if schedule.calendar else None
    calendar = _calendar(row.definition) if row is not None else None
    return Timetable(key[1], definition, calendar, rules_version_of(state, key, schedule))


def rules_version_of(state: State, key: Key, schedule: Schedule) -> str:
    """Return the version of the time zone data and calendar that a schedule uses. Newer versions sort later."""
    row = CALENDARS.of(state).get((key[0], schedule.calendar)) if schedule.calendar else None
    return f"{TZDATA_VERSION}/{row.changed_at:.3f}" if row is not None else TZDATA_VERSION


@lru_cache(64)
def _calendar(text: bytes) -> BusinessCalendar:
    return parse_calendar(msgspec_json.decode(text))


def possible_definitions(
    state: State, tenant: str, workflow_id: str, version: VersionPin
) -> list[StoredDefinition]:
    """Return the definitions that a start of the workflow may use. During a canary release, there are two."""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    versions = (workflow.versions_for(version) or [workflow.current]) if workflow is not None else []
    return [state.definitions[each.plan] for each in versions]


def possible_plans(state: State, tenant: str, workflow_id: str, version: VersionPin) -> list[ControlPlan]:
    """Return the plans of the `possible_definitions`."""
    return [each.plan for each in possible_definitions(state, tenant, workflow_id, version)]


def declared_inputs(state: State, tenant: str, definition: bytes) -> DeclaredInputs | None:
    """Return the inputs of a trigger's workflow, or None while some nodes could not fill them."""
    if state.level < LEVEL_0_24:
        return None
    body = definition_of(definition).body
    stored = possible_definitions(state, tenant, body.workflow, body.version)
    found = [
        classified_data(state).classification_of(state, tenant, body.workflow, each.plan) for each in stored
    ]
    return replace(
        inputs_declared_by([each.payload for each in stored]),
        input_classes=merge_classes(*[classes for each in found if each for classes in each.inputs.values()]),
        all_classes=classes_in(*found),
    )


def is_workflow_classified(leader: Coordinator, tenant: str, workflow_id: str, version: VersionPin) -> bool:
    """Return whether the workflow has classified data. During a canary release, either version counts."""
    state = leader.state
    return any(
        classified_data(state).classification_of(state, tenant, workflow_id, plan) is not None
        for plan in possible_plans(state, tenant, workflow_id, version)
    )


def previous_scheduled_time(definition: ScheduleDefinition, time: float) -> float:
    """Return the scheduled time before `time`, or `time` itself if there is none within ten years.

    The period that a first run covers starts there.
    """
    rule = definition.rule
    if rule is None:
        return time
    for back_s in _LOOK_BACK_S:
        if last := _last_between(rule, time - back_s, time):
            return last
    return time


def _last_between(rule: RecurrenceRule, since: float, time: float) -> float:
    """Return the last scheduled time strictly between `since` and `time`, or 0 if there is none.

    It uses binary search, because a rule for every minute has 43,000 times in a month.
    """

    def after(moment: float) -> float:
        found = rule.after(watermark_at(moment, rule.zone))
        return found[1] if found is not None else time

    last, end, found = 0.0, time, after(since)
    while found < time:
        last = found
        middle = (last + end) // 2
        found = after(middle)
        if found >= time:  # The last time is at or before `middle`.
            end, found = middle, after(last)
    return last


async def completed_times(coordinator: Coordinator, key: Key, first: float, last: float) -> frozenset[float]:
    """Return the scheduled times from `first` to `last` that have a completed run."""
    times: set[float] = set()
    below = 1 << 62
    while lines := await coordinator.stores.recorded(log_owner_of(key), below=below, limit=_LOG_PAGE_SIZE):
        for each in lines:
            line = decode_log_entry(each.row)
            if line.status == "completed" and first <= line.time <= last:
                times.add(line.time)
        below = lines[-1].line
    return frozenset(times)
