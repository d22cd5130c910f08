"""Writes synthetic histories to real analytics tables, and runs optimizer rules on them."""

from __future__ import annotations

import contextlib
import json
import shutil
import tempfile
import weakref
from collections import Counter
from itertools import pairwise
from pathlib import Path

import msgspec

from node.features.analytics.analytics_queries import Select
from node.features.analytics.process.engine import connect
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.schema import ExecutionRow, RowBatch, StepRow
from node.features.optimizer.analytics_queries import FindSuggestions
from node.features.optimizer.patches import apply_edits
from tests.features.analytics.rig import write_parts

SINCE = 1_793_577_600.0
"""2026-11-02."""
UNTIL = SINCE + 14 * 86_400
KINDS = ("queued_s", "limited_s", "waited_s", "ran_s", "retried_s")


def step(id, type="http", policy=None, **data):
    if type == "http":
        data = {"url": "https://shop.example/", **data}
    return {"id": id, "type": type, "data": data, **({"policy": policy} if policy is not None else {})}


def flow(*steps, edges=None, language=2, **more):
    """Return an encoded definition. Each edge is (source, target) with an optional port; the default is a chain."""
    if edges is None:
        edges = [(a["id"], b["id"]) for a, b in pairwise(steps)]
    written = [dict(zip(("source", "target", "sourceHandle"), each, strict=False)) for each in edges]
    return json.dumps({"language": language, "nodes": steps, "edges": written, **more}).encode()


class History:
    """The synthetic execution history of one workflow."""

    def __init__(self, workflow="order"):
        self.workflow = workflow
        self.rows = RowBatch()
        self._written = b"", []
        self._folder = tempfile.mkdtemp()
        weakref.finalize(self, shutil.rmtree, self._folder)

    def add(self, *attempts, at=None, version=1, kind="run", **columns):
        """Add an execution that was accepted `at` seconds into the period.

        An attempt is (step, run seconds), with an optional dict of other `steps` columns. Attempts run in sequence,
        unless one sets `after`, the seconds from acceptance until it is ready. `columns` sets columns of `executions`.
        """
        number = len(self.rows.executions) + 1
        began = SINCE + (number * 10.0 if at is None else at)
        id, now, end, rows = f"x{number:06}", began, began, []
        for seq, (name, ran_s, *more) in enumerate(attempts, 1):
            given = {"attempt": 1, "status": "completed", "critical": True, "type": None, "loop_path": ()}
            given |= more[0] if more else {}
            ready = began + given.pop("after") if "after" in given else now
            row = StepRow(
                id, "default", self.workflow, version, kind, 0, seq, name,
                ready_at=round(ready * 1e6), ended_at=0, ran_s=ran_s, **given,
            )  # fmt: skip
            ended = ready + ran_s + row.queued_s + row.limited_s + row.waited_s
            row.ended_at = round(ended * 1e6)
            now = ended + row.retried_s
            end = max(end, now)
            rows.append(row)
        failed = next((row for row in rows if row.status == "failed"), None)
        whole = ExecutionRow(
            id, number, "default", self.workflow, version, kind, "failed" if failed else "completed",
            round(began * 1e6), round(end * 1e6), end - began, attempts=len(rows),
        )  # fmt: skip
        if failed:
            whole.error_code, whole.error_step = failed.error_code, failed.step
        for row in rows:
            row.execution_ended_at = whole.ended_at
            for name in KINDS if row.critical else ():
                into = "retried_s" if row.status == "retried" else name
                setattr(whole, into, getattr(whole, into) + getattr(row, name))
        begun = Counter(row.step for row in rows if row.attempt == 1)
        whole.path, whole.path_counts = list(begun), list(begun.values())
        for name, value in columns.items():
            setattr(whole, name, value)
        self.rows.executions.append(whole)
        self.rows.steps += rows
        return whole

    @contextlib.contextmanager
    def tables(self):
        """Yield the analytics tables. Their files are rewritten only if the rows have changed."""
        with contextlib.chdir(self._folder), contextlib.closing(connect()) as connection:
            if (encoded := msgspec.json.encode(self.rows)) != self._written[0]:
                self._written = encoded, write_parts(self.rows)
            yield AnalyticsViews(connection, Path("work"), self._written[1], now=UNTIL)

    def findings(self, kind, payload, *, version=1, **more):
        """Run a rule, and check that `analytics sql` reproduces the evidence of each suggestion."""
        with self.tables() as tables:
            found = FindSuggestions(self.workflow, version, payload, kind, SINCE, UNTIL, **more).answer(
                tables
            )
            for each in found.found:
                again = Select(each.evidence.sql).answer(tables)
                assert tuple(name for name, _ in again.columns) == each.evidence.columns
                assert json.loads(again.rows) == json.loads(each.evidence.rows)
        return found

    def found(self, kind, payload, **more):
        """Return a rule's suggestions, and assert that the rule reported no faults."""
        found = self.findings(kind, payload, **more)
        assert not found.faults, found.faults
        return list(found.found)


def after(payload, found):
    """The steps of the patched definition, by id."""
    return {each["id"]: each for each in json.loads(apply_edits(payload, found.edits))["nodes"]}
