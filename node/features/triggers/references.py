"""Lists the resources that schedules use, and the deliveries and periods that wait for a schedule."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.executions.scopes import decided_status
from node.coordinator.state.references import Reference
from node.coordinator.state.state import State
from node.features.triggers.message_triggers.rows import TRIGGERS
from node.features.triggers.rows import NAME, SCHEDULE_PROGRESS, Key, Schedule
from node.features.triggers.run_requests import reads_since
from node.features.triggers.runs.failure_handler import FAILURE_HANDLER_INPUTS
from node.features.triggers.runs.periods import owed_periods
from node.features.triggers.runs.schedule_index import ScheduleIndex
from node.features.triggers.time_format import time_text
from node.features.triggers.webhooks.settings import secret_names
from node.language import codec
from node.language.versions.calls import SubWorkflowCall
from node.values.encrypted_format import ENCRYPTED_MARKER, is_opaque
from thaiyyal.api.workflows.names import VersionPin, split_name


class _VersionField(Struct):
    version: VersionPin = None


_decode_version_field: Final = msgspec.json.Decoder(_VersionField).decode


def pinned_version(schedule: Schedule) -> VersionPin:
    """Return the version or label of the workflow that a schedule starts, without parsing its whole definition."""
    return _decode_version_field(schedule.definition).version


def schedule_references(
    schedules: ScheduleIndex, state: State, tenant: str, kind: str, target: str | None
) -> Iterator[Reference]:
    """Implement `Rows.references` for the table of schedules."""
    if kind == "schedule":
        for name in schedules.names(tenant) if target is None else [target]:
            for other in schedules.dependents((tenant, name)):
                yield _reference(name, other, schedules[tenant, other])._replace(is_required=True)
            if (row := schedules.get((tenant, name))) is not None:
                yield from _waiting_deliveries(state, (tenant, name), row)
                yield from _unprocessed_periods(state, (tenant, name), row)
    elif kind in ("workflow", "calendar", "connection", "secret"):
        for name in schedules.names(tenant):
            row = schedules[tenant, name]
            if kind == "workflow":
                yield from _calls(state, (tenant, name), row, target)
            elif kind == "calendar" and row.calendar:
                yield _reference(row.calendar, name, row)._replace(is_required=True)
            elif kind == "connection" and row.connection:
                yield _reference(row.connection, name, row)
            elif kind == "secret" and row.hook:
                names = secret_names(msgspec.json.decode(row.definition)["when"])
                yield from (_reference(each, name, row) for each in names)


def _reference(target: str, name: str, row: Schedule) -> Reference:
    return Reference(target, "webhook" if row.hook else "schedule", name, row.workflow)


def _calls(state: State, key: Key, row: Schedule, target: str | None) -> Iterator[Reference]:
    calls = []
    if target in (None, row.workflow):
        given = None if is_opaque(row.inputs) else frozenset(codec.decode(row.inputs) if row.inputs else ())
        calls.append((SubWorkflowCall("", row.workflow, pinned_version(row), given), ""))
    if row.tell:
        call = SubWorkflowCall("", *split_name(row.tell), frozenset(FAILURE_HANDLER_INPUTS))
        calls.append((call, "`tell` of a schedule"))
    for call, anonymous in calls:
        is_active = SCHEDULE_PROGRESS.of(state)[key].paused is None
        yield _reference(call.workflow_id, key[1], row)._replace(
            call=call, anonymous=anonymous, is_active_trigger=is_active
        )


def _unprocessed_periods(state: State, key: Key, row: Schedule) -> Iterator[Reference]:
    """Yield the past periods of `schedule.since` that only a later or a queued run of this schedule would cover."""
    progress = SCHEDULE_PROGRESS.of(state)[key]
    is_tracked = progress.tracked_from is not None
    if not (reads_since(row.inputs) or (is_tracked and ENCRYPTED_MARKER in row.inputs)):
        return
    periods = list(owed_periods(progress))
    if not (row.hook or row.event or key in TRIGGERS.of(state)):
        periods += [
            (x.starter.since, x.starter.time)
            for x in state.awake_runs_of(NAME, *key)
            if x.starter is not None and x.gate != Gate.OPEN and not decided_status(x)
        ]
    for since, until in periods:
        yield Reference(key[1], "unprocessed period", f"{time_text(since)}/{time_text(until)}", row.workflow)


def _waiting_deliveries(state: State, key: Key, row: Schedule) -> Iterator[Reference]:
    """Yield the runs that have not started, although their sender was told that they were accepted.

    The queued runs of a message trigger are omitted, because they outlive it. So are those that other callers joined.
    """
    is_sent = bool(row.hook or row.event)
    for x in () if key in TRIGGERS.of(state) else state.awake_runs_of(NAME, *key):
        starter = x.starter
        if starter is None or x.gate == Gate.OPEN or decided_status(x):
            continue
        if (is_sent or starter.delivery or starter.is_backlog) and not starter.has_other_callers:
            yield Reference(key[1], "queued execution", x.id, x.workflow_id)
