"""The analytics query that computes typical durations from a workflow's recent executions."""

from __future__ import annotations

import math
from typing import ClassVar, Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsTables
from node.coordinator.leader.reads.duration_cache import DurationStats
from node.coordinator.prediction.run_sample import (
    FinishedRun,
    TimedStepVisit,
    runs_min,
    runs_read_max,
    sample_runs,
)
from node.coordinator.prediction.step_stats import (
    AttemptSample,
    StepStatistics,
    attempts_max,
    compute_step_statistics,
)

usual_rows_max: Final = 1_000_000
"""The most attempts that are read for one workflow. If its executions are long, fewer of them are read."""
_FETCHED_MAX: Final = 40_000  # Rows returned by one statement.
_TYPES_MAX: Final = 10


class TaskDescriptor(Struct, frozen=True, array_like=True):
    """The IDs of the steps that are sent to a worker together. The task is named after the last step.

    `type` is the step type if there is only one step, and otherwise empty. `is_counted` marks a loop whose items are
    known when it starts. `loop` is the index of the outermost enclosing loop, or -1.
    """

    steps: tuple[str, ...]
    type: str
    is_counted: bool
    loop: int = -1


class DurationsRequest(Struct, frozen=True, array_like=True):
    """A request for the durations of one workflow, from executions that ended after `since`.

    If `with_types` is set, steps without history get the durations of their step type.
    """

    workflow: str
    version: int | None
    tasks: list[TaskDescriptor]
    since: float
    with_types: bool


_EXECUTIONS: Final = """
    SELECT id, duration_s, epoch(accepted_at), epoch(ended_at), attempts FROM executions
    WHERE workflow = $1 AND kind = 'run' AND ended_at >= to_timestamp($2) AND status IN ('completed', 'failed')
        AND retries = 0 AND origin IS NULL AND ($3 OR version IS NOT DISTINCT FROM $4)
    ORDER BY ended_at DESC, id LIMIT $5
"""
_CHOSEN: Final = """
    workflow = $1 AND execution_ended_at >= to_timestamp($2) AND execution_id IN (SELECT unnest($3::VARCHAR[]))
"""
_PAUSED: Final = f"""
    SELECT DISTINCT execution_id FROM waits WHERE {_CHOSEN} AND waited_for IN ('pause', 'breakpoint', 'dead_letter')
"""  # noqa: S608
_ROWS: Final = f"""
    SELECT * FROM steps JOIN (SELECT unnest($4::VARCHAR[]) AS step, unnest($5::BIGINT[]) AS task) USING (step)
    WHERE {_CHOSEN}
"""  # noqa: S608
_VISITS: Final = f"""
    SELECT execution_id, task, epoch(min(ready_at)), epoch(max(ended_at)), max(items),
        CASE WHEN sum(waited_s) = 0 THEN max(bytes_in) END
    FROM ({_ROWS}) WHERE len(loop_path) = 0 AND phase IS NULL GROUP BY ALL
"""  # noqa: S608
_LOOP_MIDPOINTS: Final = f"""
    SELECT execution_id, task, count(*), median(ended_at) FROM (
        SELECT execution_id, task, loop_path[1], epoch(max(ended_at)) AS ended_at FROM ({_ROWS}) GROUP BY ALL
    ) GROUP BY ALL
"""  # noqa: S608
_LAST: Final = (
    "QUALIFY row_number() OVER (PARTITION BY task ORDER BY ended_at DESC) <= $6 ORDER BY ended_at DESC"
)
_TASKS: Final = f"""
    SELECT task, bytes_in, wall_us / 1e6, status <> 'completed' FROM ({_ROWS})
    WHERE wall_us > 0 AND status <> 'stopped' AND NOT lost AND NOT in_summed_loop AND items IS NULL {_LAST}
"""  # noqa: S608
_WAITS: Final = f"SELECT task, waited_s FROM ({_ROWS}) WHERE waited_s > 0 AND status <> 'stopped' {_LAST}"  # noqa: S608
_OF_TYPE: Final = """
    SELECT ran_s, status <> 'completed' FROM steps
    WHERE type = $1 AND kind = 'run' AND execution_ended_at >= to_timestamp($2) AND status <> 'stopped' AND NOT lost
        AND NOT in_summed_loop AND items IS NULL
    ORDER BY ended_at DESC LIMIT $3
"""


class ReadTypicalDurations(AnalyticsQuery[list[DurationStats]], frozen=True, tag="ReadUsualTimes"):
    """Returns the typical durations for each request. It must run on the rows of a single tenant.

    A version with few executions uses the history of all versions. Executions that a user cancelled, paused or retried
    are ignored.
    """

    s_max: ClassVar[float] = 20.0
    wanted: list[DurationsRequest]

    def period(self) -> tuple[float, float]:
        return min(each.since for each in self.wanted), math.inf

    def answer(self, tables: AnalyticsTables) -> list[DurationStats]:
        return [_read_durations(tables, each) for each in self.wanted]


def _read_durations(tables: AnalyticsTables, request: DurationsRequest) -> DurationStats:
    tasks, ended = request.tasks, _last_executions(tables, request)
    if not ended:
        return DurationStats(types=_durations_by_type(tables, request, StepStatistics()))
    names = [task.steps[-1] for task in tasks]
    indexes = [(step, index) for index, task in enumerate(tasks) for step in task.steps]
    chosen = request.workflow, min(each[2] for each in ended.values()) - 1, list(ended)
    rows = *chosen, *_columns(indexes)
    inner = [(step, task.loop) for task in tasks if task.loop >= 0 for step in task.steps]
    # The key includes the item count, because the few items that have rows in a summarized loop are not representative.
    midpoints = {
        (id, loop, items): half_at
        for id, loop, items, half_at in (
            tables.rows(_LOOP_MIDPOINTS, *chosen, *_columns(inner)) if inner else ()
        )
    }
    visits: dict[str, list[TimedStepVisit]] = {id: [] for id in ended}
    for id, task, ready_at, ended_at, items, bytes_in in tables.rows(_VISITS, *rows):
        accepted_at = ended[id][1]
        size = bytes_in if items is None else items if tasks[task].is_counted else 0
        half_s = midpoints.get((id, task, items), accepted_at) - accepted_at
        visits[id].append(
            TimedStepVisit(names[task], ready_at - accepted_at, ended_at - accepted_at, size or 0, half_s)
        )
    for (id,) in tables.rows(_PAUSED, *chosen):
        del visits[id]
    each_max = max(min(2 * attempts_max, _FETCHED_MAX // len(tasks)), runs_min)
    ran = compute_step_statistics(
        AttemptSample(names[task], tasks[task].type, bytes_in, took_s, failed)
        for task, bytes_in, took_s, failed in tables.rows(_TASKS, *rows, each_max)
    )
    waited = compute_step_statistics(
        AttemptSample(names[task], "", None, took_s) for task, took_s in tables.rows(_WAITS, *rows, each_max)
    )
    runs = sample_runs(FinishedRun(ended[id][0], each) for id, each in visits.items())
    return DurationStats(runs, ran, waited, _durations_by_type(tables, request, ran), len(visits))


def _columns(indexes: list[tuple[str, int]]) -> tuple[list[str], list[int]]:
    return [step for step, _ in indexes], [index for _, index in indexes]


def _last_executions(
    tables: AnalyticsTables, request: DurationsRequest
) -> dict[str, tuple[float, float, float]]:
    """Return (duration, accepted time, end time) by execution ID, newest first."""
    count = max(min(runs_read_max, _FETCHED_MAX // len(request.tasks)), 2 * runs_min)
    for of_all_versions in (False, True):
        found = tables.rows(
            _EXECUTIONS, request.workflow, request.since, of_all_versions, request.version, count
        )
        if len(found) >= runs_min:
            break
    ended, rows = {}, 0
    for id, duration_s, accepted_at, ended_at, attempts in found:
        if rows > usual_rows_max:
            break
        ended[id] = duration_s, accepted_at, ended_at
        rows += attempts
    return ended


def _durations_by_type(
    tables: AnalyticsTables, request: DurationsRequest, own: StepStatistics
) -> StepStatistics:
    lacking = (task.type for task in request.tasks if task.type and not own.times(task.steps[-1], task.type))
    return compute_step_statistics(
        AttemptSample("", type, None, took_s, failed)
        for type in (list(dict.fromkeys(lacking))[:_TYPES_MAX] if request.with_types else ())
        for took_s, failed in tables.rows(_OF_TYPE, type, request.since, attempts_max)
    )
