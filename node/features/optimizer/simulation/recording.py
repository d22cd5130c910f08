"""Loads the executions to replay from the analytics tables, with each attempt's timing and outcome."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsTables
from node.features.optimizer.simulation.background_work import ReplaySelection, replayed_executions_sql
from node.features.optimizer.simulation.concurrency_timeline import ConcurrencyTimeline
from node.features.optimizer.simulation.workflow_model import WorkflowModel

ItemPath = tuple[int, ...]
UNKNOWN: Final = -1.0


class AttemptRecording(Struct, gc=False):
    """One attempt of a step. `code` is its error code, or empty."""

    ran_s: float
    status: str = "completed"
    code: str = ""
    ready: float = 0.0
    end: float = 0.0
    queued_s: float = UNKNOWN  # Known only for the last step of a task.
    limited_s: float = 0.0
    waited_s: float = 0.0
    retried_s: float = 0.0
    items: int = 0
    node: str = ""
    is_lost: bool = False
    way_s: float = UNKNOWN  # One round trip to a worker: `queued_s` without the wait for a slot.
    summed_s: float = 0.0  # The total run time of loop items that have no rows.
    child: str = ""
    child_at: float = 0.0
    slowed: float = 1.0  # The slowdown from concurrent calls to the same service.

    @property
    def span(self) -> tuple[float, float]:
        """The start and end of the attempt's run time."""
        return self.end - self.ran_s, self.end


class ExecutionRecording(Struct, gc=False):
    """One recorded execution. `gate_s` is how long it waited before its first step."""

    accepted: float
    duration_s: float
    has_failed: bool
    priority: int
    attempts: int
    visits: dict[tuple[str, ItemPath], list[AttemptRecording]]
    gate_s: float = 0.0
    has_failures: bool = False  # A step failed after all retries, caught or not.
    has_failed_items: bool = False


class WorkloadRecording:
    """The executions to replay, with indexes of their attempts. `records` is sorted by accepted time."""

    def __init__(
        self,
        tables: AnalyticsTables,
        selection: ReplaySelection,
        first: tuple[int, int],
        model: WorkflowModel,
    ) -> None:
        own, values = replayed_executions_sql(selection, first)
        own += " ORDER BY accepted_at, number LIMIT ?"
        values.append(selection.executions_max)
        found = tables.rows(
            "SELECT id, epoch(accepted_at), duration_s, status = 'failed', priority, attempts "  # noqa: S608
            f"FROM ({own}) ORDER BY accepted_at, number",
            *values,
        )
        by_id = {row[0]: ExecutionRecording(*row[1:], {}) for row in found}  # type: ignore[call-arg]
        self.records: Final = list(by_id.values())
        self.attempts: Final[dict[str, list[AttemptRecording]]] = {}
        """All attempts by step, including stopped ones."""
        self.visits: Final[dict[str, list[tuple[ExecutionRecording, ItemPath]]]] = {}
        self.awaiting: Final[set[str]] = set()
        """Steps that occupy no slot, because they await I/O concurrently with others."""
        self.computing: Final[set[str]] = set()
        self.summarized_loops: Final[set[str]] = set()
        """Loops whose items had no rows in at least one execution."""
        self.retried_codes: Final[set[str]] = set()
        """Error codes that were retried."""
        self._model = model
        self._retries: dict[tuple[str, str], list[list[AttemptRecording]]] = {}
        where = f"workflow = ? AND execution_ended_at >= to_timestamp(?) AND execution_id IN (SELECT id FROM ({own}))"  # noqa: S608
        values = [selection.workflow, first[0] / 1e6 - 1, *values]
        waiting = self._read_steps(tables, where, values, by_id)
        self._read_waits(tables, where, values, by_id, waiting)
        for record in self.records:
            self._index(record)

    def retries_after(self, step: str, code: str, failures: int) -> list[AttemptRecording]:
        """Return the recorded retries after this many failures, the last of which had this code.

        If there are none, the nearest lower failure count is used.
        """
        found = self._retries.get((step, code), [])
        return next((attempts for attempts in reversed(found[:failures]) if attempts), [])

    def peak_concurrency(self, loop: str) -> int:
        """Return the most items that one run of a loop had running at once. This replaces a templated limit."""
        body, most = {step.id for step in self._model.outline.body_of(loop)}, 1
        for record, path in self.visits.get(loop, ())[:20]:
            spans: dict[int, tuple[float, float]] = {}
            for (step, at), attempts in record.visits.items():
                if step in body and at[: len(path)] == path:
                    start, end = spans.get(at[len(path)], (attempts[0].ready, 0.0))
                    spans[at[len(path)]] = min(start, attempts[0].ready), max(end, attempts[-1].end - 1e-4)
            most = max(most, ConcurrencyTimeline(spans.values()).peak)
        return most

    def _read_steps(
        self, tables: AnalyticsTables, where: str, values: list[Any], by_id: dict[str, ExecutionRecording]
    ) -> dict[tuple[str, int], AttemptRecording]:
        """Load the attempts, and return those that waited, by execution ID and `seq`."""
        wall: Counter[str] = Counter()
        occupied: Counter[str] = Counter()
        cpu: Counter[str] = Counter()
        waiting, segments = {}, self._model.segment_of
        for id, seq, step, phase, path, wall_s, occupied_s, cpu_s, *fields in tables.rows(
            "SELECT execution_id, seq, step, phase, loop_path, wall_us / 1e6, occupied['slots'], cpu_us / 1e6, ran_s, "  # noqa: S608
            "status, coalesce(error_code, ''), epoch(ready_at), epoch(ended_at), queued_s, limited_s, waited_s, "
            "retried_s, coalesce(items, 0), coalesce(node, ''), coalesce(lost, false) "
            f"FROM steps WHERE {where} ORDER BY execution_id, seq",
            *values,
        ):
            segment, record, attempt = segments.get(step), by_id[id], AttemptRecording(*fields)
            if segment is None:  # The execution migrated to a version without this step.
                continue
            if phase is not None:  # Only the normal flow is replayed.
                if phase == "finally" or record.has_failed:
                    record.duration_s = min(record.duration_s, attempt.ready - record.accepted)
                continue
            if not (attempt.queued_s or wall_s or step == segment.steps[-1]):
                attempt.queued_s = UNKNOWN
            if attempt.status != "completed":
                attempt.code = attempt.code or attempt.status
            self.attempts.setdefault(step, []).append(attempt)
            if attempt.status != "stopped":
                record.visits.setdefault((step, tuple(path)), []).append(attempt)
            if attempt.waited_s:
                waiting[id, seq] = attempt
            if segment.loop:
                record.visits.get((segment.steps[0], tuple(path)), [attempt])[-1].summed_s += wall_s
            elif wall_s:
                wall[step] += wall_s
                cpu[step] += cpu_s
                occupied[step] += occupied_s if occupied_s is not None else wall_s
        for step, outline_step in self._model.steps.items():
            if outline_step.type == "http" or occupied[step] < wall[step] / 2:
                self.awaiting.add(step)
            elif cpu[step] > 0.8 * wall[step]:
                self.computing.add(step)
        return waiting

    def _read_waits(
        self,
        tables: AnalyticsTables,
        where: str,
        values: list[Any],
        by_id: dict[str, ExecutionRecording],
        waiting: dict[tuple[str, int], AttemptRecording],
    ) -> None:
        for id, seq, name, started_at, duration_s in tables.rows(
            "SELECT execution_id, seq, name, epoch(began_at), duration_s FROM waits "  # noqa: S608
            f"WHERE waited_for IN ('gate', 'child') AND {where} ORDER BY execution_id, began_at, name",
            *values,
        ):
            if seq is None:
                by_id[id].gate_s += duration_s
            elif (attempt := waiting.get((id, seq))) is not None:
                attempt.child, attempt.child_at = name or "", started_at

    def _index(self, record: ExecutionRecording) -> None:
        for (step, path), attempts in record.visits.items():
            self.visits.setdefault(step, []).append((record, path))
            if attempts[-1].code:
                record.has_failures = True
                record.has_failed_items |= bool(path)
            if self._model.segment_of[step].loop:
                self._detect_summarized_loop(record, step, path, attempts)
            for failures, attempt in enumerate(attempts[:-1]):
                if attempt.status == "retried" and not attempt.is_lost:
                    self.retried_codes.add(attempt.code)
                    by_depth = self._retries.setdefault((step, attempt.code), [])
                    by_depth += [[] for _ in range(failures + 1 - len(by_depth))]
                    by_depth[failures].append(attempts[failures + 1])

    def _detect_summarized_loop(
        self, record: ExecutionRecording, step: str, path: ItemPath, attempts: list[AttemptRecording]
    ) -> None:
        """Record whether the history summarized a loop. If so, its last item has no rows."""
        attempt, body = attempts[-1], list(self._body(step))
        items = attempts[0].items
        is_summarized = (
            bool(body and items and not attempt.code)
            and not any((each, (*path, items - 1)) in record.visits for each in body)
            and attempt.summed_s > 0
        )
        if is_summarized:
            self.summarized_loops.add(step)
        for each in attempts:
            each.items = items
            each.summed_s = each.summed_s if is_summarized and each is attempt else 0.0

    def _body(self, loop: str) -> Iterator[str]:
        model = self._model
        segment = model.steps[loop].segment
        if segment.body is not None and model.segment_of[loop].steps[0] == loop:
            for index in next(body for body in model.control.bodies if body.index == segment.body).segments:
                yield from model.segments[index].steps
