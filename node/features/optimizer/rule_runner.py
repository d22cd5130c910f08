"""Runs one optimizer rule, and validates its findings before they are shown."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Final

import duckdb

from node.api.shared.analytics_query import AnalyticsTables
from node.errors import Unavailable
from node.features.optimizer import rules
from node.features.optimizer.analytics_queries import FindSuggestions, RuleResult, rule_s_max
from node.features.optimizer.outline import WorkflowOutline
from node.features.optimizer.patches import PatchInvalid, apply_edits
from node.features.optimizer.rules.rule import RuleContext
from node.features.optimizer.safety import disturbs_function, disturbs_saga
from node.features.optimizer.suggestion import RuleFinding
from node.language.analysis.mistakes import find_mistakes
from node.language.definition import LoadError
from node.language.versions.fingerprint import definition_fingerprint

found_by_rule_max: Final = 20
attempts_looked_at_max: Final = 1_000_000
"""The most attempts that a rule analyzes. If the period has more, the newest are used."""

_SYSTEM_ERRORS: Final = (
    MemoryError,
    duckdb.OutOfMemoryException,
    duckdb.IOException,
    duckdb.InvalidInputException,
    duckdb.FatalException,
)
"""Errors that are not a rule's fault, such as a damaged file. The owner of the process handles them."""


class _DeadlineExceeded(BaseException):
    """Stops a rule that is out of time. It is a `BaseException`, so that rules do not catch it."""


class _TablesWithDeadline:
    """Wraps the analytics tables, and refuses to start a query after the deadline."""

    def __init__(self, tables: AnalyticsTables, clock: Callable[[], float]) -> None:
        self.now = tables.now
        self._tables, self._clock = tables, clock
        self._deadline = clock() + rule_s_max * 0.7  # The rest is for the running query.

    def rows(self, sql: str, *values: object) -> list[tuple[object, ...]]:
        self.check()
        return self._tables.rows(sql, *values)

    def check(self) -> None:
        if self._clock() > self._deadline:
            raise _DeadlineExceeded


def run_rule(
    tables: AnalyticsTables, query: FindSuggestions, clock: Callable[[], float] = time.monotonic
) -> RuleResult:
    """Run the rule that the query names. Raises `Unavailable` if only a later release has that rule."""
    if query.kind not in rules.KINDS:
        raise Unavailable(f"this node has no rule {query.kind[:80]!r}; upgrade it")
    find: Callable[[RuleContext], Iterator[RuleFinding]] = import_module(
        f"{rules.__name__}.{query.kind}"
    ).find
    timed = _TablesWithDeadline(tables, clock)
    found: dict[str, RuleFinding] = {}
    faults: list[str] = []
    try:
        outline = WorkflowOutline(query.payload, query.control)
        apply_edits(query.payload, ())
    except LoadError, PatchInvalid:
        # The definition cannot be patched: an earlier release stored it, or it has a duplicate key.
        return RuleResult()
    others = {number: each for number, each in query.others.items() if number != query.version}
    context = RuleContext(
        timed, query.kind, query.workflow, query.version, outline, query.since, query.until, others,
        query.has_callers, query, timed.check,
    )  # fmt: skip
    try:
        for each in find(context.newest(attempts_looked_at_max)):
            if disturbs_saga(outline, each.edits) or disturbs_function(outline, each.edits):
                continue
            if (
                fault := "another suggestion has the same key"
                if each.key in found
                else rejection_reason(outline, each)
            ):
                faults.append(f"{each.key!r}: {fault}"[:500])
            else:
                found[each.key] = each
            if len(found) + len(faults) >= found_by_rule_max:
                break
    except _DeadlineExceeded:
        return RuleResult(tuple(found.values()), tuple(faults), is_cut=True)
    except _SYSTEM_ERRORS:
        raise
    except Exception as error:
        return RuleResult(tuple(found.values()), (*faults, f"it raised {error!r}"[:500]), has_raised=True)
    return RuleResult(tuple(found.values()), tuple(faults))


def rejection_reason(outline: WorkflowOutline, finding: RuleFinding) -> str:
    """Return why the finding must not be shown, or an empty string if it is valid."""
    try:
        payload = apply_edits(outline.payload, finding.edits)
        after = outline.with_payload(payload).plan
    except (PatchInvalid, LoadError) as error:
        return f"its patch is rejected: {error}"
    if (mistakes := find_mistakes(after)) and len(mistakes) > len(find_mistakes(outline.plan)):
        return f"its patch is rejected: {mistakes[-1].message}"
    if definition_fingerprint(payload) == definition_fingerprint(outline.payload):
        return "its patch changes nothing"
    promise = finding.promise
    if not (math.isfinite(promise.before + promise.low + promise.high) and 0 <= promise.low <= promise.high):
        return f"its prediction is not a valid range: {promise.low} to {promise.high}"
    return ""
