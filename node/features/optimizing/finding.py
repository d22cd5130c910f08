"""One rule is run, and what it gives is checked before anybody sees it."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Final

import duckdb

from node.errors import Unavailable
from node.features.optimizing import rules
from node.features.optimizing.inquiries import Findings, FindSuggestions, rule_s_max
from node.features.optimizing.outline import Outline
from node.features.optimizing.patches import PatchInvalid, patched
from node.features.optimizing.rules.rule import Look
from node.features.optimizing.suggestion import Found
from node.inquiry import Tables
from workflow.definition import LoadError
from workflow.versions.meaning import meaning_of

found_by_rule_max: Final = 20
attempts_looked_at_max: Final = 1_000_000
"""Of a workflow that has more in the period, the newest."""

_OF_THE_MACHINE: Final = (
    MemoryError,
    duckdb.OutOfMemoryException,
    duckdb.IOException,
    duckdb.InvalidInputException,
    duckdb.FatalException,
)
"""No faults of a rule: whoever runs the process knows what to do, as about a damaged file."""


class _TimeOver(BaseException):
    """It passes through a rule, whatever that catches."""


class _Timed:
    """Tables that begin no query after the time is over."""

    def __init__(self, tables: Tables, clock: Callable[[], float]) -> None:
        self.now = tables.now
        self._tables, self._clock = tables, clock
        self._until = clock() + rule_s_max * 0.7  # the query under way has the rest

    def rows(self, sql: str, *values: object) -> list[tuple[object, ...]]:
        self.check()
        return self._tables.rows(sql, *values)

    def check(self) -> None:
        if self._clock() > self._until:
            raise _TimeOver


def findings(tables: Tables, asked: FindSuggestions, clock: Callable[[], float] = time.monotonic) -> Findings:
    """Raises Unavailable for a kind of a later release."""
    if asked.kind not in rules.KINDS:
        raise Unavailable(f"this node has no rule {asked.kind[:80]!r}; upgrade it")
    find: Callable[[Look], Iterator[Found]] = import_module(f"{rules.__name__}.{asked.kind}").find
    timed = _Timed(tables, clock)
    found: dict[str, Found] = {}
    faults: list[str] = []
    try:
        outline = Outline(asked.payload, asked.control)
        patched(asked.payload, ())
    except (LoadError, PatchInvalid):
        return Findings()  # stored by an earlier release, or with a key twice: no version can be made of it
    others = {number: each for number, each in asked.others.items() if number != asked.version}
    look = Look(
        timed, asked.kind, asked.workflow, asked.version, outline, asked.since, asked.until, others,
        asked.has_callers, asked, timed.check,
    )  # fmt: skip
    try:
        for each in find(look.newest(attempts_looked_at_max)):
            if fault := "another has its key" if each.key in found else fault_of(outline, each):
                faults.append(f"{each.key!r}: {fault}"[:500])
            else:
                found[each.key] = each
            if len(found) + len(faults) >= found_by_rule_max:
                break
    except _TimeOver:
        return Findings(tuple(found.values()), tuple(faults), is_cut=True)
    except _OF_THE_MACHINE:
        raise
    except Exception as error:
        return Findings(tuple(found.values()), (*faults, f"it has raised {error!r}"[:500]), has_raised=True)
    return Findings(tuple(found.values()), tuple(faults))


def fault_of(outline: Outline, found: Found) -> str:
    """Why it may not be shown; "" if it may."""
    try:
        payload = patched(outline.payload, found.edits)
        after = outline.other(payload).plan.definition
    except (PatchInvalid, LoadError) as error:
        return f"its patch is refused: {error}"
    if len(after.written.wrong) > len(outline.plan.definition.written.wrong):
        return f"its patch is refused: {after.written.wrong[-1].message}"
    if meaning_of(payload) == meaning_of(outline.payload):
        return "its patch changes nothing"
    promise = found.promise
    if not (math.isfinite(promise.before + promise.low + promise.high) and 0 <= promise.low <= promise.high):
        return f"its promise is no range: {promise.low} to {promise.high}"
    return ""
