"""What a rule works with. It is a module with one function, and no list names it:

    def find(look: Look) -> Iterator[Found]:
        for step in look.busiest(each for each in look.outline.steps.values() if …):
            asked = look.ask(f"SELECT count(*) AS attempts FROM steps WHERE {look.attempts_of(step.id)}")
            if …:
                yield look.found(step.id, title, edits, promise, asked.evidence(text, weight))

It says nothing where the data are too few, or the gain is too small. What it has given when its time is over counts.
Each patch is validated afterwards (finding.py).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from decimal import Decimal
from functools import cached_property
from itertools import groupby
from typing import Any, Final

import msgspec

from node.analytics_query import AnalyticsTables
from node.features.optimizer import safety
from node.features.optimizer.outline import OutlineStep, WorkflowOutline
from node.features.optimizer.patches import edited_steps
from node.features.optimizer.suggestion import DefinitionEdit, Evidence, PredictedImprovement, RuleFinding
from node.language.definition import LoadError

steps_looked_at_max: Final = 25
"""By one rule: those with the most time."""
evidence_rows_max: Final = 100


def sql_literal(text: str) -> str:
    """As a literal of SQL. What a terminal or a clipboard would change is spelt by its number."""
    pieces = []
    for is_plain, chars in groupby(text, str.isprintable):
        some = "".join(chars)
        pieces += (
            ["'" + some.replace("'", "''") + "'"] if is_plain else [f"chr({ord(each)})" for each in some]
        )
    return f"({' || '.join(pieces)})" if len(pieces) > 1 else "".join(pieces) or "''"


def sql_list(texts: Iterable[str]) -> str:
    """For `IN (…)`."""
    return ", ".join(map(sql_literal, texts)) or "NULL"


@dataclass(frozen=True)
class RuleQueryResult:
    """A query with its answer."""

    sql: str
    columns: tuple[str, ...]
    values: Sequence[Sequence[Any]]

    @cached_property
    def rows(self) -> list[dict[str, Any]]:
        """By the names of the columns."""
        return [dict(zip(self.columns, row, strict=True)) for row in self.values]

    def evidence(self, text: str, weight: int) -> Evidence:
        """The query has to order its rows completely, to round its sums, and to select no time but by `epoch`."""
        assert len(self.values) <= evidence_rows_max
        return Evidence(text, self.sql, self.columns, msgspec.json.encode(self.values).decode(), weight)


@dataclass(frozen=True)
class RuleContext:
    """One rule looks at one version. `others`: the definitions of further versions, by number. `has_callers`: a
    `sub_workflow` step somewhere names this workflow. `given`: the inquiry, for what only some rules need."""

    tables: AnalyticsTables
    kind: str
    workflow: str
    version: int
    outline: WorkflowOutline
    since: float
    until: float
    others: Mapping[int, bytes]
    has_callers: bool
    request: Any = None
    check_time: Callable[[], None] = lambda: None
    """For before long work without a query: it ends a rule whose time is over."""

    def query(self, sql: str) -> RuleQueryResult:
        """`sql` has no parameters: whoever pastes it has none."""
        columns = tuple(row[0] for row in self.tables.rows(f"DESCRIBE {sql}"))
        return RuleQueryResult(sql, columns, [list(map(_json_value, row)) for row in self.tables.rows(sql)])

    def executions_filter(self, versions: Iterable[int] = ()) -> str:
        """The condition for the table `executions`: runs of the period, of this version unless others are named."""
        return self._where("ended_at", versions)

    def attempts_filter(self, versions: Iterable[int] = ()) -> str:
        """The same for `steps` and `waits`."""
        return self._where("execution_ended_at", versions)

    def step_filter(self, step: str) -> str:
        """The same for one step, of all versions in which it is the same."""
        return f"{self.attempts_filter(self.versions_of(step))}\n  AND step = {sql_literal(step)}"

    def versions_of(
        self, *steps: str, by: Callable[[OutlineStep], Hashable] | None = None
    ) -> tuple[int, ...]:
        """Those in which these steps are what they are in this one: with the same type, data, policy in force and
        task, in loops that are the same. `by`: what else is to be compared of a step, in place of that."""
        signature = by or _step_signature

        def signatures(outline: WorkflowOutline) -> list[Hashable]:
            found = [outline.steps.get(id) for id in steps]
            loops = [outline.steps[id] for step in found if step for id in step.loops]
            return [step and signature(step) for step in (*found, *loops)]

        own = signatures(self.outline)
        same = [number for number, outline in self._outlines.items() if signatures(outline) == own]
        return tuple(sorted({self.version, *same}))

    def count(self, versions: Iterable[int] = ()) -> int:
        """Executions of the period."""
        sql = f"SELECT count(*) FROM executions WHERE {self.executions_filter(versions)}"  # noqa: S608
        return int(self.tables.rows(sql)[0][0])

    def newest(self, attempts_max: int) -> RuleContext:
        """With a period that is cut at its beginning, if it has more attempts than that."""
        where = self.executions_filter([self.version, *self.others])
        [(since,)] = self.tables.rows(
            "SELECT max(second) FROM (SELECT floor(epoch(ended_at)) AS second, "  # noqa: S608
            f"sum(sum(attempts)) OVER (ORDER BY second DESC) AS total FROM executions WHERE {where} GROUP BY second) "
            f"WHERE total > {attempts_max}"
        )
        return self if since is None else replace(self, since=max(since, self.since))

    def busiest(self, steps: Iterable[OutlineStep], having: str = "true") -> list[OutlineStep]:
        """Those of them that have rows, with the most time first. `having`: a condition on a step's group of rows, of
        all versions, which spares the queries of steps that cannot give anything."""
        candidates = {step.id: step for step in steps}
        if not candidates:
            return []
        found = self.tables.rows(
            f"SELECT step FROM steps WHERE {self.attempts_filter([self.version, *self.others])} GROUP BY step "  # noqa: S608
            f"HAVING {having} ORDER BY sum(ran_s + limited_s + retried_s) DESC, step"
        )
        return [candidates[id] for (id,) in found if id in candidates][:steps_looked_at_max]

    def make_finding(
        self,
        key: str,
        title: str,
        edits: Sequence[DefinitionEdit],
        promise: PredictedImprovement,
        evidence: Evidence,
        **more: Any,
    ) -> RuleFinding:
        """`more`: further fields of Found. `needs_person` is for a rule whose patches always need one. `doubt` is a
        reason from the evidence; one from the definition comes first, for it tells how a result could change."""
        always, doubt = more.pop("needs_person", ""), more.pop("doubt", "")
        why = always or safety.manual_review_reason(self.outline, edits, is_called=self.is_called) or doubt
        steps = more.pop("steps", edited_steps(edits))
        return RuleFinding(self.kind, key, steps, title, tuple(edits), promise, evidence, why, **more)

    @cached_property
    def is_called(self) -> bool:
        """Whether another workflow starts this one, or has done so in the period."""
        where = self._where("ended_at", None)
        sql = f"SELECT 1 FROM executions WHERE {where} AND parent IS NOT NULL LIMIT 1"  # noqa: S608
        return self.has_callers or bool(self.tables.rows(sql))

    @cached_property
    def _outlines(self) -> dict[int, WorkflowOutline]:
        found = {}
        for number, payload in self.others.items():
            try:
                other = self.outline.with_payload(payload)
            except LoadError:
                continue  # its history is done without
            if other.plan.definition.packages == self.outline.plan.definition.packages:
                found[number] = other
        return found

    def _where(self, column: str, versions: Iterable[int] | None) -> str:
        numbers = ", ".join(map(str, sorted(set(versions or ())) or [self.version]))
        version_filter = "" if versions is None else f" AND version IN ({numbers})"
        return (
            f"workflow = {sql_literal(self.workflow)}{version_filter} AND kind = 'run'\n"
            f"  AND {column} >= {_timestamp_literal(self.since)} AND {column} < {_timestamp_literal(self.until)}"
        )


def work_signature(step: OutlineStep) -> Hashable:
    """For `versions_of`: what it does, however it is bounded, tried and handed out."""
    ignored = ("label", {"http": "timeout", "for_each": "max_concurrency"}.get(step.type))
    data = {name: value for name, value in step.data.items() if name not in ignored}
    return step.type, msgspec.json.encode(data, order="sorted")


def _step_signature(step: OutlineStep) -> Hashable:
    data = {name: value for name, value in step.data.items() if name != "label"}
    return repr((step.type, msgspec.json.encode(data, order="sorted"), step.policy, step.task_steps))


def _timestamp_literal(time: float) -> str:
    return f"TIMESTAMPTZ '{datetime.fromtimestamp(time, UTC).isoformat(' ')}'"


def _json_value(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(_json_value, value))
    if isinstance(value, float) and not math.isfinite(value):
        return None
    return float(value) if isinstance(value, Decimal) else value
