"""Selects the executions to replay, and reads the background work that shared their workers.

Background work is anonymous and has no definition. Each task follows the task of its execution that ended last before
it, and occupies a slot for its recorded duration.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Any, Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsTables
from node.features.optimizer.simulation.messages import attempts_beside_max
from node.language.messages import ResourceSize
from node.language.policies.resources import CPU, MEMORY

TASK_DURATION_S_MIN: Final = 0.0005
"""Tasks shorter than this are ignored, because they cause no noticeable wait."""
_NEAR_S: Final = 5.0
_BEFORE_S: Final = 60.0
_PIECES_MAX: Final = 100
"""The most tasks that a summarized loop is split into."""
_NEVER: Final = 4 * 10**15
_GIB: Final = 1024**3


class ReplaySelection(Struct, frozen=True):
    """Selects the executions of a version that ended in a period.

    `tenant` is needed if the tables hold several tenants.
    """

    workflow: str
    version: int
    since: float
    until: float
    executions_max: int
    attempts_max: int
    tenant: str | None = None


class CompetingTask(Struct, frozen=True, gc=False):
    """A task of the background work.

    `after` is the index of its predecessor, or -1. `lane` is an index into `BackgroundWork.lanes`.
    """

    ready: float
    begin: float
    end: float
    after: int
    lane: int
    node: str


class CompetingLane(Struct, frozen=True):
    """The scheduling requirements of a background step. `nodes` lists all nodes that ran it."""

    queue: str
    size: ResourceSize | None
    nodes: tuple[str, ...]


class CompetingExecution(Struct, frozen=True):
    """An execution of the background work.

    `child` is its ID if a replayed execution started it. `flow` numbers its tenant; 0 is the replayed tenant.
    """

    child: str
    flow: int
    priority: int
    tasks: list[CompetingTask]


class BackgroundWork(Struct, frozen=True):
    """The range of executions to replay, and the other work that ran during it.

    `first` is (accepted time in microseconds, number) of the first replayed execution. `count` covers the whole period.
    `is_cut` means that a limit excluded earlier executions.
    """

    first: tuple[int, int] = (0, 0)
    count: int = 0
    lanes: list[CompetingLane] = []
    others: list[CompetingExecution] = []
    is_cut: bool = False


def replayed_executions_sql(
    selection: ReplaySelection, first: tuple[int, int] | None
) -> tuple[str, list[Any]]:
    """Return the SELECT statement for the executions to replay, and its parameters.

    Executions that a user or a time limit ended, and those that were retried or rerun, count as background work.
    """
    sql, values = _version_sql(selection)
    sql += (
        " AND retries = 0 AND origin IS NULL AND attempts BETWEEN 1 AND ?"
        " AND (status = 'completed' OR status = 'failed' AND error_step IS NOT NULL)"
    )
    values.append(selection.attempts_max)
    if first is not None:
        sql += " AND (epoch_us(accepted_at) > ? OR epoch_us(accepted_at) = ? AND number >= ?)"
        values += [first[0], *first]
    return sql, values


def _version_sql(selection: ReplaySelection) -> tuple[str, list[Any]]:
    sql = (
        "SELECT * FROM executions WHERE workflow = ? AND version = ? AND kind = 'run' "
        "AND ended_at >= to_timestamp(?) AND ended_at <= to_timestamp(?)"
    )
    values: list[Any] = [selection.workflow, selection.version, selection.since, selection.until]
    return (
        (sql, values) if selection.tenant is None else (f"{sql} AND tenant = ?", [*values, selection.tenant])
    )


def read_background_work(tables: AnalyticsTables, selection: ReplaySelection) -> BackgroundWork:
    """Select the latest consecutive executions that fit the limits, and read their background work.

    If there is too much background work, only tasks close in time to a selected execution count. If that is still too
    much, fewer executions are selected.
    """
    sql, values = _version_sql(selection)
    [(count,)] = tables.rows(f"SELECT count(*) FROM ({sql})", *values)  # noqa: S608
    sql, values = replayed_executions_sql(selection, None)
    last = tables.rows(
        f"SELECT epoch_us(accepted_at), number, attempts, epoch(ended_at), tenant FROM ({sql}) "  # noqa: S608
        "ORDER BY 1 DESC, 2 DESC LIMIT ?",
        *values,
        selection.executions_max + 1,
    )
    remaining, fitting = selection.attempts_max, []
    for row in last[: selection.executions_max]:
        if (remaining := remaining - row[2]) < 0:
            break
        fitting.append(row)
    if not fitting:
        return BackgroundWork((_NEVER, 0), count)
    first, until = fitting[-1][:2], max(row[3] for row in fitting)
    limit = min(attempts_beside_max, selection.attempts_max)
    found = _read_tasks(tables, selection, first, until, limit, only_near=False)
    if len(found) > limit:
        found = _read_tasks(tables, selection, first, until, limit, only_near=True)
    if len(found) > limit:
        # The executions that are dropped here become background work.
        oldest = found[limit // 2][0] * 1e6
        first = min((row[:2] for row in fitting if row[0] >= oldest), default=fitting[0][:2])
        found = _read_tasks(tables, selection, first, until, limit, only_near=True)
    return BackgroundWork(
        first, count, *_group_tasks(found[::-1], fitting[0][4]), is_cut=first != last[-1][:2]
    )


def _read_tasks(
    tables: AnalyticsTables,
    selection: ReplaySelection,
    first: tuple[int, int],
    until: float,
    limit: int,
    *,
    only_near: bool,
) -> list[tuple[Any, ...]]:
    """Return up to `limit + 1` background tasks, newest first."""
    own, values = replayed_executions_sql(selection, first)
    since = first[0] / 1e6 - _BEFORE_S
    near = (
        "ASOF JOIN (SELECT epoch(accepted_at) AS began, max(epoch(ended_at)) OVER (ORDER BY accepted_at) AS over "  # noqa: S608
        f"FROM own) o ON t.ended + {_NEAR_S} >= o.began WHERE o.over >= t.ready - {_NEAR_S}"
    )
    return tables.rows(
        f"""WITH own AS ({own}), held AS (
            SELECT *, epoch(ended_at) AS ended, wall_us / 1e6 AS wall_s,
                greatest(ended - wall_s - queued_s, epoch(ready_at)) AS ready
            FROM steps WHERE execution_ended_at >= to_timestamp(?) AND ended_at >= to_timestamp(?)
                AND ready_at <= to_timestamp(?) AND kind <> 'imported' AND wall_us >= {TASK_DURATION_S_MIN * 1e6}
                AND (cardinality(reserved) > 0 OR coalesce(occupied['slots'] >= wall_s / 2, type <> 'http'))
                AND execution_id NOT IN (SELECT id FROM own)
        ), last AS (SELECT t.* FROM held t {near if only_near else ""} ORDER BY ready DESC, execution_id, seq LIMIT ?)
        SELECT t.ready, t.ended, t.wall_s, t.items, t.execution_id, coalesce(e.parent IN (SELECT id FROM own), false),
            t.tenant, e.priority, t.workflow, t.step, coalesce(t.queue, 'default'), t.reserved, coalesce(t.node, '')
        FROM last t JOIN executions e ON e.id = t.execution_id AND e.ended_at = t.execution_ended_at
        WHERE e.ended_at >= to_timestamp(?) ORDER BY t.ready DESC, t.execution_id, t.seq""",  # noqa: S608
        *values,
        since,
        since,
        until,
        limit + 1,
        since,
    )


def _group_tasks(
    rows: list[tuple[Any, ...]], own_tenant: str
) -> tuple[list[CompetingLane], list[CompetingExecution]]:
    """Group task rows, which are sorted by ready time, into lanes and executions."""
    nodes: dict[tuple[str, ...], set[str]] = {}
    for *_, tenant, _, workflow, step, _, _, node in rows:
        nodes.setdefault((tenant, workflow, step), set()).add(node)
    ran_on = {step: tuple(sorted(names)) for step, names in nodes.items()}
    lanes: dict[CompetingLane, int] = {}
    flows = {own_tenant: 0}
    others: dict[str, tuple[CompetingExecution, list[tuple[float, int]]]] = {}
    remaining = attempts_beside_max - len(rows)
    for ready, end, wall_s, items, id, is_child, tenant, priority, workflow, step, queue, size, node in rows:
        lane = lanes.setdefault(CompetingLane(queue, _size(size), ran_on[tenant, workflow, step]), len(lanes))
        if id not in others:
            others[id] = (
                CompetingExecution(
                    id if is_child else "", flows.setdefault(tenant, len(flows)), priority, []
                ),
                [],
            )
        other, ends = others[id]
        pieces = (
            max(min(items or 1, _PIECES_MAX, remaining), 1)
            if wall_s > TASK_DURATION_S_MIN * _PIECES_MAX
            else 1
        )
        remaining -= pieces - 1
        if pieces > 1:
            starts = [ready + (end - ready) * piece / pieces for piece in range(pieces)]
            other.tasks.extend(CompetingTask(at, at, at + wall_s / pieces, -1, lane, node) for at in starts)
            continue
        before = bisect_right(ends, (ready + TASK_DURATION_S_MIN / 2, 0))
        other.tasks.append(
            CompetingTask(ready, end - wall_s, end, ends[before - 1][1] if before else -1, lane, node)
        )
        ends.insert(bisect_right(ends, (end, 0)), (end, len(other.tasks) - 1))
    return list(lanes), [other for other, _ in others.values()]


def _size(reserved: dict[str, float] | None) -> ResourceSize | None:
    if not reserved:
        return None
    counts = sorted((name, round(count)) for name, count in reserved.items() if name not in (CPU, MEMORY))
    return ResourceSize(
        round(reserved.get(CPU, 0) * 1000), round(reserved.get(MEMORY, 0) * _GIB), tuple(counts)
    )
