"""The executions that are replayed, as the tables have them: what each attempt of each step took, and how it ended."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from node.features.optimizing.paper.beside import Asked, own_sql
from node.features.optimizing.paper.course import Course
from node.features.optimizing.paper.levels import Levels
from node.inquiry import Tables

Path = tuple[int, ...]
UNKNOWN: Final = -1.0


class Try(Struct, gc=False):
    """An attempt of a step. `code`: of its error; "": none."""

    ran_s: float
    status: str = "completed"
    code: str = ""
    ready: float = 0.0
    end: float = 0.0
    queued_s: float = UNKNOWN  # known of the last step of a task
    limited_s: float = 0.0
    waited_s: float = 0.0
    retried_s: float = 0.0
    items: int = 0
    node: str = ""
    is_lost: bool = False
    way_s: float = UNKNOWN  # to a worker and back, each time: `queued_s` without the wait for a slot
    summed_s: float = 0.0  # what the items of a loop ran, where they have no rows
    child: str = ""
    child_at: float = 0.0
    slowed: float = 1.0  # by the other calls of its service meanwhile

    @property
    def span(self) -> tuple[float, float]:
        """When it ran."""
        return self.end - self.ran_s, self.end


class Record(Struct, gc=False):
    """An execution. `gate_s`: its wait before the first step."""

    accepted: float
    duration_s: float
    has_failed: bool
    priority: int
    attempts: int
    visits: dict[tuple[str, Path], list[Try]]
    gate_s: float = 0.0
    has_failures: bool = False  # a step has failed for good, caught or not
    has_failed_items: bool = False


class Recording:
    """`records` are in the order of their acceptance."""

    def __init__(self, tables: Tables, asked: Asked, first: tuple[int, int], course: Course) -> None:
        own, values = own_sql(asked, first)
        own += " ORDER BY accepted_at, number LIMIT ?"
        values.append(asked.executions_max)
        found = tables.rows(
            "SELECT id, epoch(accepted_at), duration_s, status = 'failed', priority, attempts "  # noqa: S608
            f"FROM ({own}) ORDER BY accepted_at, number",
            *values,
        )
        by_id = {row[0]: Record(*row[1:], {}) for row in found}  # type: ignore[call-arg]
        self.records: Final = list(by_id.values())
        self.tries: Final[dict[str, list[Try]]] = {}
        """By step; with those that were stopped."""
        self.visits: Final[dict[str, list[tuple[Record, Path]]]] = {}
        self.awaiting: Final[set[str]] = set()
        """Steps that take no slot: they await something, beside others."""
        self.computing: Final[set[str]] = set()
        self.summed: Final[set[str]] = set()
        """Loops whose items had no rows, in some execution."""
        self.retried: Final[set[str]] = set()
        """Codes that another attempt has followed."""
        self._course = course
        self._again: dict[tuple[str, str], list[list[Try]]] = {}
        of_own = f"workflow = ? AND execution_ended_at >= to_timestamp(?) AND execution_id IN (SELECT id FROM ({own}))"  # noqa: S608
        values = [asked.workflow, first[0] / 1e6 - 1, *values]
        waiting = self._read_steps(tables, of_own, values, by_id)
        self._read_waits(tables, of_own, values, by_id, waiting)
        for record in self.records:
            self._index(record)

    def again(self, step: str, code: str, failures: int) -> list[Try]:
        """Attempts that followed so many failures, the last with this code, or as many as were ever followed."""
        found = self._again.get((step, code), [])
        return next((tries for tries in reversed(found[:failures]) if tries), [])

    def at_once(self, loop: str) -> int:
        """The most items that one run of a loop had under way, for one whose bound a template gives."""
        body, most = {step.id for step in self._course.outline.body_of(loop)}, 1
        for record, path in self.visits.get(loop, ())[:20]:
            spans: dict[int, tuple[float, float]] = {}
            for (step, at), tries in record.visits.items():
                if step in body and at[: len(path)] == path:
                    begin, end = spans.get(at[len(path)], (tries[0].ready, 0.0))
                    spans[at[len(path)]] = min(begin, tries[0].ready), max(end, tries[-1].end - 1e-4)
            most = max(most, Levels(spans.values()).peak)
        return most

    def _read_steps(
        self, tables: Tables, of_own: str, values: list[Any], by_id: dict[str, Record]
    ) -> dict[tuple[str, int], Try]:
        """The answer: those that have waited, by execution and `seq`."""
        wall: Counter[str] = Counter()
        held: Counter[str] = Counter()
        cpu: Counter[str] = Counter()
        waiting, legs = {}, self._course.leg_of
        for id, seq, step, path, wall_s, held_s, cpu_s, *fields in tables.rows(
            "SELECT execution_id, seq, step, loop_path, wall_us / 1e6, occupied['slots'], cpu_us / 1e6, ran_s, "  # noqa: S608
            "status, coalesce(error_code, ''), epoch(ready_at), epoch(ended_at), queued_s, limited_s, waited_s, "
            "retried_s, coalesce(items, 0), coalesce(node, ''), coalesce(lost, false) "
            f"FROM steps WHERE {of_own} ORDER BY execution_id, seq",
            *values,
        ):
            leg, record, made = legs.get(step), by_id[id], Try(*fields)
            if leg is None:  # the execution has migrated away from it
                continue
            if not (made.queued_s or wall_s or step == leg.steps[-1]):
                made.queued_s = UNKNOWN
            if made.status != "completed":
                made.code = made.code or made.status
            self.tries.setdefault(step, []).append(made)
            if made.status != "stopped":
                record.visits.setdefault((step, tuple(path)), []).append(made)
            if made.waited_s:
                waiting[id, seq] = made
            if leg.loop:
                record.visits.get((leg.steps[0], tuple(path)), [made])[-1].summed_s += wall_s
            elif wall_s:
                wall[step] += wall_s
                cpu[step] += cpu_s
                held[step] += held_s if held_s is not None else wall_s
        for step, placed in self._course.steps.items():
            if placed.type == "http" or held[step] < wall[step] / 2:
                self.awaiting.add(step)
            elif cpu[step] > 0.8 * wall[step]:
                self.computing.add(step)
        return waiting

    def _read_waits(
        self,
        tables: Tables,
        of_own: str,
        values: list[Any],
        by_id: dict[str, Record],
        waiting: dict[tuple[str, int], Try],
    ) -> None:
        for id, seq, name, began, duration_s in tables.rows(
            "SELECT execution_id, seq, name, epoch(began_at), duration_s FROM waits "  # noqa: S608
            f"WHERE waited_for IN ('gate', 'child') AND {of_own} ORDER BY execution_id, began_at, name",
            *values,
        ):
            if seq is None:
                by_id[id].gate_s += duration_s
            elif (made := waiting.get((id, seq))) is not None:
                made.child, made.child_at = name or "", began

    def _index(self, record: Record) -> None:
        for (step, path), tries in record.visits.items():
            self.visits.setdefault(step, []).append((record, path))
            if tries[-1].code:
                record.has_failures = True
                record.has_failed_items |= bool(path)
            if self._course.leg_of[step].loop:
                self._look_at_loop(record, step, path, tries)
            for failures, made in enumerate(tries[:-1]):
                if made.status == "retried" and not made.is_lost:
                    self.retried.add(made.code)
                    by_depth = self._again.setdefault((step, made.code), [])
                    by_depth += [[] for _ in range(failures + 1 - len(by_depth))]
                    by_depth[failures].append(tries[failures + 1])

    def _look_at_loop(self, record: Record, step: str, path: Path, tries: list[Try]) -> None:
        """Its last item has no rows where it is summed up."""
        made, body = tries[-1], list(self._body(step))
        items = tries[0].items
        is_summed = (
            bool(body and items and not made.code)
            and not any((each, (*path, items - 1)) in record.visits for each in body)
            and made.summed_s > 0
        )
        if is_summed:
            self.summed.add(step)
        for each in tries:
            each.items = items
            each.summed_s = each.summed_s if is_summed and each is made else 0.0

    def _body(self, loop: str) -> Iterator[str]:
        course = self._course
        segment = course.steps[loop].segment
        if segment.body is not None and course.leg_of[loop].steps[0] == loop:
            for index in next(body for body in course.control.bodies if body.index == segment.body).segments:
                yield from course.legs[index].steps
