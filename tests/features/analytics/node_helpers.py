"""Helpers for analytics tests that use real nodes."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from benchmarks.harness.report import children_of
from tests.waiting import eventually

QUICK = {"language": 2, "nodes": [{"id": "one", "type": "expression", "data": {"expression": "1"}}]}


def run_sql(node, sql, *, token=None, **more):
    """Run a query and return the response body, even if it is an error."""
    request = Request(node.address + "/v1/analytics/sql", json.dumps({"sql": sql, **more}).encode())
    if token is not None:
        request.add_header("Authorization", f"Bearer {token}")
    try:
        with urlopen(request, timeout=100) as answer:
            return json.load(answer)
    except HTTPError as problem:
        with problem:
            return json.load(problem)


def rows(node, sql, **more):
    """Return the rows of a query, or `None` if it was rejected."""
    return run_sql(node, sql, **more).get("rows")


def wait_fresh(node):
    """Wait until the tables contain every finished execution.

    On a busy machine, this takes longer than a query waits for fresh data.
    """
    now = datetime.now(UTC)
    eventually(
        lambda: datetime.fromisoformat(run_sql(node, "SELECT 1")["complete_until"]) >= now,
        what="tables that are complete",
    )


def processes(node, kind):
    """Return the PIDs of the node's ingester or readers, depending on `kind`."""
    found = []
    for pid in children_of(node.pid):
        try:
            if f"server\0{kind}\0" in Path(f"/proc/{pid}/cmdline").read_text():
                found.append(pid)
        except OSError:
            continue
    return found
