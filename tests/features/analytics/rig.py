"""Analytics tables in the test process: synthetic rows in real files, read through the real views."""

import contextlib
from collections import defaultdict
from pathlib import Path

from node.features.analytics.process.engine import connect
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.schema import RowBatch, day_of
from node.features.analytics.store.part_writer import move_into_place, write_rows


def by_tenant_and_day(rows):
    found = defaultdict(RowBatch)
    for row in rows.executions:
        found[row.tenant, day_of(row.ended_at / 1e6)].executions.append(row)
    for name in ("steps", "waits"):
        for row in getattr(rows, name):
            getattr(found[row.tenant, day_of(row.execution_ended_at / 1e6)], name).append(row)
    return list(found.values())


def write_parts(rows):
    """Write the rows as parts into the working directory, as the ingester does."""
    Path("work").mkdir(exist_ok=True)
    written = [write_rows(Path("work"), some) for some in by_tenant_and_day(rows)]
    for each in written:
        move_into_place(each)
    return [each.part for each in written]


@contextlib.contextmanager
def tables_with(folder, rows, *, now=0.0, tenant=None, workflows=None):
    """Yield the `Tables` that an analytics query receives, with `folder` as the working directory."""
    with contextlib.chdir(folder), contextlib.closing(connect()) as connection:
        parts = [part for part in write_parts(rows) if tenant in (None, part.tenant)]
        yield AnalyticsViews(connection, Path("work"), parts, now=now, workflows=workflows)
