"""Finds and skips the `schedule.since` periods that the old cluster may have covered after a backup."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.triggers.definition import definition_of
from node.features.triggers.lookups import previous_scheduled_time
from node.features.triggers.rows import SCHEDULE_PROGRESS, Key
from node.features.triggers.run_requests import reads_since
from node.features.triggers.runs.periods import open_periods
from node.features.triggers.runs.progress import save_progress
from node.features.triggers.runs.schedule_index import schedules_of
from node.schema.json_fields import Timestamp
from node.values.encrypted_format import ENCRYPTED_MARKER


class PendingPeriod(Struct, frozen=True, array_like=True):
    """A period that a schedule will cover through `schedule.since` once the cluster is resumed."""

    tenant: str
    schedule: str
    since: Timestamp
    until: Timestamp


def schedule_keys(state: State) -> list[Key]:
    """Return the tenant and name of each schedule, in order."""
    return sorted(SCHEDULE_PROGRESS.of(state))


def pending_period_of(state: State, key: Key, now: float) -> PendingPeriod | None:
    """Return the uncovered period up to the last scheduled time, or None if the old cluster cannot have covered any.

    Encrypted inputs are assumed to read `schedule.since`.
    """
    progress, schedule = SCHEDULE_PROGRESS.of(state).get(key), schedules_of(state).get(key)
    if progress is None or schedule is None or progress.start > now:
        return None
    if not reads_since(schedule.inputs) and ENCRYPTED_MARKER not in schedule.inputs:
        return None
    since = open_periods(progress)[0][0]
    until = previous_scheduled_time(definition_of(schedule.definition), now)
    return PendingPeriod(*key, since, until) if since < until else None


def skip_periods(t: Transition, skipped: Sequence[tuple[str, str, float]]) -> None:
    """Record that each (tenant, schedule) is covered up to a time. Raises `Refusal` before it changes anything."""
    rows = SCHEDULE_PROGRESS.of(t.state)
    for tenant, name, _ in skipped:
        if (tenant, name) not in rows:
            raise Refusal("not_found", f"there is no trigger {name!r}")
    for tenant, name, time in skipped:
        progress = rows[tenant, name]
        gaps = tuple((max(since, time), until) for since, until in progress.gaps if until > time)
        save_progress(t, (tenant, name), replace(progress, since=max(progress.since, time), gaps=gaps))
