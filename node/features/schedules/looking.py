"""Schedules as the state has them, made ready to be followed."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from msgspec import json as msgspec_json

from node.coordinator.run.marking import marks_of
from node.coordinator.state.state import State
from node.features.schedules.definition import Definition, definition_of
from node.features.schedules.plan import Outlook
from node.features.schedules.rows import CALENDARS, Key, Schedule, decode_line, owner_of
from node.features.schedules.when.calendar import Calendar, calendar_of
from node.features.schedules.when.clocks import ZONE_RULES
from node.features.schedules.when.marks import mark_at
from node.features.schedules.when.rules import Rule
from node.tenants import key_of
from thaiyyal.names import Pin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LINES: Final = 500
_LOOK_BACK_S: Final = (120.0, 7_200.0, 2 * 86_400.0, 40 * 86_400.0, 400 * 86_400.0, 3_660 * 86_400.0)


def outlook_of(state: State, key: Key, schedule: Schedule) -> Outlook:
    """Raises DefinitionInvalid where this version, or its time zones, knows less than the one that took it."""
    definition = definition_of(schedule.definition)
    row = CALENDARS.of(state).get((key[0], schedule.calendar)) if schedule.calendar else None
    calendar = _calendar(row.definition) if row is not None else None
    return Outlook(key[1], definition, calendar, rules_of(state, key, schedule))


def rules_of(state: State, key: Key, schedule: Schedule) -> str:
    """What its due times depend on beside itself; a later text has newer rules."""
    row = CALENDARS.of(state).get((key[0], schedule.calendar)) if schedule.calendar else None
    return f"{ZONE_RULES}/{row.changed_at:.3f}" if row is not None else ZONE_RULES


@lru_cache(64)
def _calendar(text: bytes) -> Calendar:
    return calendar_of(msgspec_json.decode(text))


def is_marked(leader: Coordinator, tenant: str, workflow_id: str, version: Pin) -> bool:
    """During a release, one of its two versions is enough."""
    state = leader.state
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    return workflow is not None and any(
        marks_of(state, tenant, workflow_id, state.definitions[each.plan].plan) is not None
        for each in workflow.sides(version) or [workflow.current]
    )


def due_before(definition: Definition, time: float) -> float:
    """The due time before this one; the time itself where there is none within ten years. What a
    first run covers begins there."""
    rule = definition.rule
    if rule is None:
        return time
    for back_s in _LOOK_BACK_S:
        if last := _last_between(rule, time - back_s, time):
            return last
    return time


def _last_between(rule: Rule, since: float, time: float) -> float:
    """The last due time behind one moment and before another; 0: there is none. A month of minutes has 43,000: half of
    what is left is passed over at a time."""

    def after(moment: float) -> float:
        found = rule.after(mark_at(moment, rule.zone))
        return found[1] if found is not None else time

    last, end, found = 0.0, time, after(since)
    while found < time:
        last = found
        middle = (last + end) // 2
        found = after(middle)
        if found >= time:  # then the last one is no later than that
            end, found = middle, after(last)
    return last


async def completed_times(coordinator: Coordinator, key: Key, first: float, last: float) -> frozenset[float]:
    """Due times between these that have a completed run."""
    times: set[float] = set()
    below = 1 << 62
    while lines := await coordinator.stores.recorded(owner_of(key), below=below, limit=_LINES):
        for each in lines:
            line = decode_line(each.row)
            if line.status == "completed" and first <= line.time <= last:
                times.add(line.time)
        below = lines[-1].line
    return frozenset(times)
