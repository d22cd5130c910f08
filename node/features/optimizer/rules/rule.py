"""The interface for writing optimizer rules.

A rule is a module with a `find` function. It is discovered automatically:

    def find(context: RuleContext) -> Iterator[RuleFinding]:
        for step in context.busiest(each for each in context.outline.steps.values() if …):
            result = context.query(f"SELECT count(*) FROM steps WHERE {context.step_filter(step.id)}")
            if …:
                evidence = result.evidence(text, weight)
                yield context.make_finding(step.id, title, edits, prediction, evidence)

A rule yields nothing if there is too little data or the gain is too small. If it runs out of time, its findings so far
still count. `rule_runner.py` validates each patch.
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

from node.api.shared.analytics_query import AnalyticsTables
from node.features.optimizer import safety
from node.features.optimizer.outline import OutlineStep, WorkflowOutline
from node.features.optimizer.patches import edited_steps
from node.features.optimizer.suggestion import DefinitionEdit, Evidence, PredictedImprovement, RuleFinding
from node.language.definition import LoadError

steps_looked_at_max: Final = 25
"""The most steps that one rule analyzes. Those with the most total time are chosen."""
evidence_rows_max: Final = 100


def sql_literal(text: str) -> str:
    """Return the text as a SQL literal. Unprintable characters use `chr()`, so that they survive copying."""
    pieces = []
    for is_plain, chars in groupby(text, str.isprintable):
        some = "".join(chars)
        pieces += (
            ["'" + some.replace("'", "''") + "'"] if is_plain else [f"chr({ord(each)})" for each in some]
        )
    return f"({' || '.join(pieces)})" if len(pieces) > 1 else "".join(pieces) or "''"


def sql_list(texts: Iterable[str]) -> str:
    """Return the texts as a list of literals for `IN (…)`."""
    return ", ".join(map(sql_literal, texts)) or "NULL"


@dataclass(frozen=True)
class RuleQueryResult:
    """A SQL query and its result."""

    sql: str
    columns: tuple[str, ...]
    values: Sequence[Sequence[Any]]

    @cached_property
    def rows(self) -> list[dict[str, Any]]:
        """The rows as dictionaries, keyed by column name."""
        return [dict(zip(self.columns, row, strict=True)) for row in self.values]

    def evidence(self, text: str, weight: int) -> Evidence:
        """Return this result as the evidence for a suggestion.

        To be reproducible, the query must order its rows completely, round its sums, and select times only through
        `epoch`.
        """
        assert len(self.values) <= evidence_rows_max
        return Evidence(text, self.sql, self.columns, msgspec.json.encode(self.values).decode(), weight)


@dataclass(frozen=True)
class RuleContext:
    """The inputs and query helpers for one rule's analysis of one version.

    `others` has the definitions of other versions, by number. `has_callers` says whether a `sub_workflow` step refers
    to this workflow. `request` is the `FindSuggestions` query, for data that only some rules need.
    """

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
    """Stops the rule if it is out of time. Call it before long work that runs no query."""

    def query(self, sql: str) -> RuleQueryResult:
        """Run a query. It must have no parameters, so that a user can paste it and run it."""
        columns = tuple(row[0] for row in self.tables.rows(f"DESCRIBE {sql}"))
        return RuleQueryResult(sql, columns, [list(map(_json_value, row)) for row in self.tables.rows(sql)])

    def executions_filter(self, versions: Iterable[int] = ()) -> str:
        """Return the SQL condition for the period's executions of `versions`, by default this version."""
        return self._where("ended_at", versions)

    def attempts_filter(self, versions: Iterable[int] = ()) -> str:
        """Return the equivalent of `executions_filter` for the `steps` and `waits` tables."""
        return self._where("execution_ended_at", versions)

    def step_filter(self, step: str) -> str:
        """Return the SQL condition for one step's attempts, in all versions where the step is identical."""
        return f"{self.attempts_filter(self.versions_of(step))}\n  AND step = {sql_literal(step)}"

    def versions_of(
        self, *steps: str, by: Callable[[OutlineStep], Hashable] | None = None
    ) -> tuple[int, ...]:
        """Return the versions in which these steps are the same as in this version.

        The steps and their enclosing loops must have the same type, data, effective policy and task. Pass `by` to
        compare something else instead.
        """
        signature = by or _step_signature

        def signatures(outline: WorkflowOutline) -> list[Hashable]:
            found = [outline.steps.get(id) for id in steps]
            loops = [outline.steps[id] for step in found if step for id in step.loops]
            return [step and signature(step) for step in (*found, *loops)]

        own = signatures(self.outline)
        same = [number for number, outline in self._outlines.items() if signatures(outline) == own]
        return tuple(sorted({self.version, *same}))

    def count(self, versions: Iterable[int] = ()) -> int:
        """Return the number of executions in the period."""
        sql = f"SELECT count(*) FROM executions WHERE {self.executions_filter(versions)}"  # noqa: S608
        return int(self.tables.rows(sql)[0][0])

    def newest(self, attempts_max: int) -> RuleContext:
        """Return a context whose period is shortened to about the newest `attempts_max` attempts."""
        where = self.executions_filter([self.version, *self.others])
        [(since,)] = self.tables.rows(
            "SELECT max(second) FROM (SELECT floor(epoch(ended_at)) AS second, "  # noqa: S608
            f"sum(sum(attempts)) OVER (ORDER BY second DESC) AS total FROM executions WHERE {where} GROUP BY second) "
            f"WHERE total > {attempts_max}"
        )
        return self if since is None else replace(self, since=max(since, self.since))

    def busiest(self, steps: Iterable[OutlineStep], having: str = "true") -> list[OutlineStep]:
        """Return the steps of the normal flow that have history, with the most total time first.

        `having` is a SQL condition on a step's rows of all versions. Use it to avoid queries for steps that cannot
        produce a finding.
        """
        candidates = {step.id: step for step in steps if not step.is_handler}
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
        """Build a finding. `more` holds further fields of `RuleFinding`.

        Pass "needs_person" if the rule's patches always need review, or "doubt" if the evidence is weak. A reason from
        the definition takes precedence over "doubt", because it says how a result could change.
        """
        always, doubt = more.pop("needs_person", ""), more.pop("doubt", "")
        why = always or safety.manual_review_reason(self.outline, edits, is_called=self.is_called) or doubt
        steps = more.pop("steps", edited_steps(edits))
        return RuleFinding(self.kind, key, steps, title, tuple(edits), promise, evidence, why, **more)

    @cached_property
    def is_called(self) -> bool:
        """Whether another workflow refers to this one, or started it during the period."""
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
                continue  # Ignore this version's history.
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
    """Return a key for `versions_of` that compares what a step does, and ignores its limits and policy."""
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
