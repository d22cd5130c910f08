"""Builds the table rows of one execution from its history record."""

from __future__ import annotations

from operator import itemgetter
from typing import Final

from node.coordinator.engine import is_test_run
from node.coordinator.state.cost.usage import add_quantities, decode_usage, per_second
from node.coordinator.state.executions.duration import duration_s
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind, timings_of
from node.features.analytics.row_builders.timeline import (
    CLEANUP_WAIT,
    LIMIT_WAITS,
    RETRY_WAITS,
    AttemptSpan,
    JournalTimeline,
    PlanLookup,
    WaitInterval,
)
from node.features.analytics.row_builders.versions import assign_versions
from node.features.analytics.schema import RUN, TEST_RUN, ExecutionRow, RowBatch, StepRow, WaitRow
from node.language.messages import USAGE_AMOUNT_MAX, AttemptOccupancy, Usage
from node.language.policies.resources import SLOTS

CODE_CHARS_MAX: Final = 200
"""The longest stored error code. Steps can choose their own codes."""
_DONE: Final = int(EntryKind.DONE)
_START: Final = itemgetter(1)
_NO_USAGE: Final = Usage()
_RETRIED_STATUSES: Final = ("retried", "dead_letter")
_StepTimings = list[tuple[str, int, int]]
"""A list of (step, start, duration) in run order. Times are microseconds within the task."""


def add_rows(rows: RowBatch, x: Execution, layout: PlanLookup) -> ExecutionRow:
    """Append an execution's rows to `rows`, without facts, and return its execution row."""
    timeline = JournalTimeline(layout, has_cleanup=x.saga is not None)
    timeline.read(x.journal, x.created_at)
    execution_row = _execution_row(x, timeline)
    began: dict[str, tuple[tuple[int, int], set[tuple[int, ...]]]] = {}
    first = len(rows.steps)
    for span in timeline.spans:
        if span.steps:
            _add_span(rows, execution_row, span, layout, began)
    for wait in timeline.waits:
        rows.waits.append(_wait_row(execution_row, None, wait, is_critical=True))
        if wait.what in RETRY_WAITS:
            execution_row.retried_s += wait.until - wait.since
        elif wait.what == CLEANUP_WAIT:
            execution_row.waited_s += wait.until - wait.since
        else:
            execution_row.limited_s += wait.until - wait.since
    _sum_steps(execution_row, rows.steps[first:])
    execution_row.path = (
        sorted(began, key=lambda step: began[step][0]) if len(timeline.spans) > 1 else list(began)
    )
    execution_row.path_counts = [len(began[step][1]) for step in execution_row.path]
    if x.migrated is not None:
        assign_versions(rows, execution_row, x)
    rows.executions.append(execution_row)
    return execution_row


def _micros(time: float) -> int:
    return int(time * 1e6 + 0.5)


def _execution_row(x: Execution, timeline: JournalTimeline) -> ExecutionRow:
    accepted, ended = _micros(x.created_at), _micros(x.finished_at)
    row = ExecutionRow(
        x.id,
        x.number,
        x.tenant,
        x.workflow_id,
        x.workflow_version,
        TEST_RUN if x.tags and is_test_run(x.workflow_id, x.tags) else RUN,
        x.status,
        accepted,
        ended,
        duration_s(x.created_at, x.finished_at),
        retries=max(timeline.retries, 0),
        origin=x.origin,
        label=x.label or None,
        priority=x.priority,
        tags=x.tags,
        compensated=x.saga is not None and x.saga.is_compensated,
    )
    if x.error is not None:
        row.error_code, row.error_step = x.error.code[:CODE_CHARS_MAX], x.error.node
    if x.parent is not None:
        row.parent = x.parent.id
    if x.starter is not None:
        row.started_by = x.starter.name
    return row


def _add_span(
    rows: RowBatch,
    execution_row: ExecutionRow,
    span: AttemptSpan,
    layout: PlanLookup,
    began: dict[str, tuple[tuple[int, int], set[tuple[int, ...]]]],
) -> None:
    end, entry = span.end, span.end or span.ready
    usage = decode_usage(end.usage) if end is not None and end.usage is not None else _NO_USAGE
    ran = _step_timings(span, usage)
    ran_us = ran[-1][1] + ran[-1][2]
    ended = _micros(span.ended_at)
    ready = min(_micros(span.ready_at), ended - ran_us) if span.is_stray else _micros(span.ready_at)
    attempt, node = entry.attempt or 1, None if end is None else end.node
    queue = layout.queues[entry.segment] if entry.segment >= 0 else None
    phase, depth = layout.phases.get(span.steps[0][1], (None, 0))
    path = entry.path if phase is None else entry.path[:depth] + entry.path[depth + 1 :]
    step_rows: list[StepRow] = []
    of, seq, started = execution_row, execution_row.attempts, ended - ran_us
    for step, start, duration in ran:
        seq += 1
        step_ended = started + start + duration
        row = StepRow(
            of.id,
            of.tenant,
            of.workflow,
            of.version,
            of.kind,
            of.ended_at,
            seq,
            step,
            layout.types.get(step),
            path,
            attempt,
            "completed",
            ready,
            step_ended if step_ended > ready else ready,
            duration / 1e6,
        )
        row.critical, row.in_summed_loop = span.is_critical, span.is_stray
        row.node, row.queue, row.phase = node, queue, phase
        step_rows.append(row)
    execution_row.attempts = seq
    rows.steps += step_rows
    last = step_rows[-1]
    last.status = span.status
    if end is not None and end.error is not None:
        last.error_code = end.error.code[:CODE_CHARS_MAX]
    if usage is not _NO_USAGE:
        last.wall_us, last.cpu_us, last.calls = usage.wall_us, usage.cpu_us, usage.calls
        last.memory_peak_bytes, last.bytes_in, last.bytes_out = (
            usage.memory_peak_bytes,
            usage.bytes_in,
            usage.bytes_out,
        )
        last.input_hash = usage.input_hash or None
        if usage.meters and usage.metered:
            last.meters = dict(usage.metered)
        if usage.occupied:
            _set_occupancy(last, usage.occupied, is_loop=span.items is not None)
    own_s = (ended - ready) / 1e6
    if span.calls_s is not None:
        last.items, own_s = span.items or 0, own_s - span.calls_s
    elif span.items is not None:
        own_s = _apply_loop_time(span, step_rows, own_s)
    if span.waits:
        own_s -= _add_waits(rows, execution_row, span, step_rows, ran_us / 1e6)
    _assign_queue_time(step_rows, own_s)
    has_started = span.status != "stopped" or usage is not _NO_USAGE or span.waits or span.items is not None
    if has_started and phase is None:
        for at, row in enumerate(step_rows):
            if row.step in began:
                began[row.step][1].add(entry.path)
            else:
                position = span.end_place if at and span.items is not None else span.place
                began[row.step] = (position, at), {entry.path}


def _set_occupancy(row: StepRow, occupied: tuple[AttemptOccupancy, ...], *, is_loop: bool) -> None:
    """Record the resources that an attempt occupied.

    There are several entries if the task went to workers more than once: before and after a wait, before and after a
    loop's items, or with the items of a summarized loop.
    """
    last = occupied[-1]
    row.node_class, row.lost = last.kind, last.is_lost and not is_loop
    if len(occupied) == 1 and last.size is None:  # The common case.
        row.occupied = {SLOTS: last.held_us / 1e6}
        return
    if last.size is not None and not is_loop:
        row.reserved = per_second(last.size)
    by_class: dict[str, dict[str, float]] = {}
    for each in occupied:
        add_quantities(row.occupied, per_second(each.size), each.held_us / 1e6)
        add_quantities(by_class.setdefault(each.kind, {}), per_second(each.size), each.held_us / 1e6)
    if len(by_class) > 1:
        row.occupied_by_class = by_class


def _step_timings(span: AttemptSpan, usage: Usage) -> _StepTimings:
    """Return the timings of a span's steps. If a step failed, it comes last."""
    if span.calls_s is not None:  # The usage is that of all turns.
        return [(span.steps[0][1], 0, usage.wall_us)]
    end, ids = span.end, dict(span.steps)
    ran: _StepTimings = []
    if end is not None:
        for step, (start, duration) in timings_of(end).items():
            if step in ids:
                ran.append((ids[step], start, duration))
        ran.sort(key=_START)
        if ran and end.kind == _DONE:
            return ran
    is_blocked = span.items is not None or any(wait.name or wait.what == "timer" for wait in span.waits or ())
    blamed = end.error.node if end is not None and end.error is not None else None
    if blamed not in ids.values():
        blamed = span.steps[0 if is_blocked else -1][1]
    own = next((each for each in ran if each[0] == blamed), None)
    ran = [each for each in ran if each is not own]
    start = ran[-1][1] + ran[-1][2] if ran else 0
    duration = own[2] if own is not None else 0 if span.items is not None else max(usage.wall_us - start, 0)
    return [*ran, (blamed or "", start, duration)]


def _apply_loop_time(span: AttemptSpan, step_rows: list[StepRow], own_s: float) -> float:
    """Fill in a loop's row, and return its time excluding that of its items."""
    loop = step_rows[0]
    loop.items = span.items
    item = span.last_item
    items_end = (
        span.spawned_at if item is None else max([item.ended_at, *(w.until for w in item.waits or ())])
    )
    items_end = min(items_end, span.ended_at)
    if span.is_summed:
        loop.ran_s = max(loop.ran_s, span.ended_at - items_end - sum(row.ran_s for row in step_rows[1:]))
        loop.ran_s = round(loop.ran_s, 6)
    return own_s - max(items_end - span.spawned_at, 0.0)


def _add_waits(
    rows: RowBatch, execution_row: ExecutionRow, span: AttemptSpan, step_rows: list[StepRow], ran_s: float
) -> float:
    """Append a span's wait rows, and return the seconds waited within the attempt, excluding retry delays."""
    within_s = 0.0
    for wait in sorted(span.waits or (), key=lambda wait: wait.since):
        if not wait.until:  # Release 0.1.0 did not record the arrival time of a signal.
            is_stopped = span.status == "stopped"
            wait.until = max(wait.since, span.ended_at - (0.0 if is_stopped else ran_s))
        row = step_rows[0] if wait.name is not None or wait.what == "timer" else step_rows[-1]
        wait_row = _wait_row(execution_row, row, wait, is_critical=span.is_critical)
        rows.waits.append(wait_row)
        if wait.what in RETRY_WAITS:
            row.retried_s = round(row.retried_s + wait_row.duration_s, 6)
            continue
        within_s += wait_row.duration_s
        if wait.what in LIMIT_WAITS:
            row.limited_s = round(row.limited_s + wait_row.duration_s, 6)
        else:
            row.waited_s = round(row.waited_s + wait_row.duration_s, 6)
    return within_s


def _assign_queue_time(step_rows: list[StepRow], own_s: float) -> None:
    """Count the part of `own_s` in which the steps did not run as waiting for a worker.

    If their run times exceed `own_s`, scale them down to fit. This can happen because the runner's clock differs from
    the cluster's, or because a task ran before its journal entry.
    """
    ran_s = step_rows[0].ran_s if len(step_rows) == 1 else sum([row.ran_s for row in step_rows])
    if ran_s <= own_s:
        step_rows[-1].queued_s = round(own_s - ran_s, 6)
    elif ran_s:
        for row in step_rows:
            row.ran_s = round(row.ran_s * max(own_s, 0.0) / ran_s, 6)


def _wait_row(
    execution_row: ExecutionRow, step: StepRow | None, wait: WaitInterval, *, is_critical: bool
) -> WaitRow:
    began, ended = _micros(wait.since), _micros(wait.until)
    return WaitRow(
        execution_row.id,
        execution_row.tenant,
        execution_row.workflow,
        execution_row.version,
        execution_row.kind,
        execution_row.ended_at,
        None if step is None else step.seq,
        None if step is None else step.step,
        wait.what,
        wait.name,
        began,
        ended,
        (ended - began) / 1e6,
        is_critical,
    )


def _sum_steps(execution_row: ExecutionRow, steps: list[StepRow]) -> None:
    queued = limited = waited = ran = retried = 0.0
    wall_us = cpu_us = memory = bytes_in = bytes_out = calls = 0
    for row in steps:
        if row.wall_us or row.bytes_out:
            wall_us += row.wall_us
            cpu_us += row.cpu_us
            bytes_in += row.bytes_in
            bytes_out += row.bytes_out
            calls += row.calls
            if row.memory_peak_bytes > memory:
                memory = row.memory_peak_bytes
        if not row.critical:
            continue
        if row.status in _RETRIED_STATUSES:
            retried += row.queued_s + row.limited_s + row.waited_s + row.ran_s + row.retried_s
        else:
            queued += row.queued_s
            limited += row.limited_s
            waited += row.waited_s
            ran += row.ran_s
    total, amounts = execution_row, [wall_us, cpu_us, bytes_in, bytes_out, calls]
    if sum(amounts) > USAGE_AMOUNT_MAX:
        amounts = [min(amount, USAGE_AMOUNT_MAX) for amount in amounts]
    total.wall_us, total.cpu_us, total.bytes_in, total.bytes_out, total.calls = amounts
    total.memory_peak_bytes = memory
    total.queued_s, total.ran_s = round(queued, 6), round(ran, 6)
    if limited or waited or retried or total.limited_s or total.waited_s or total.retried_s:
        total.limited_s = round(total.limited_s + limited, 6)
        total.waited_s = round(total.waited_s + waited, 6)
        total.retried_s = round(total.retried_s + retried, 6)
