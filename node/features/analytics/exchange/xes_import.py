"""Converts an XES file into one part, in a reader process. Batches are written separately and merged at the end."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from node.features.analytics.exchange.case_converter import CaseConverter
from node.features.analytics.exchange.state import ConvertedLog
from node.features.analytics.exchange.xes_reader import XesReader, invalid_log_error
from node.features.analytics.process.engine import select_from_parts
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.schema import TABLES, RowBatch
from node.features.analytics.store.part_writer import write_rows, write_selected
from node.features.analytics.store.parts import TablePart

_EVENTS_PER_BATCH: Final = 20_000


def convert_xes(tables: AnalyticsViews, file: Path, *, tenant: str, workflow: str, id: str) -> ConvertedLog:
    """Convert an XES file, and write the part's files to `tables.work`. Raises RequestInvalid or TooLarge."""
    reader, cases = XesReader(file), CaseConverter(tenant, workflow)
    pieces: list[TablePart] = []
    rows, written_events = RowBatch(), 0
    for trace in reader.traces():
        cases.add(trace, rows)
        if cases.events - written_events >= _EVENTS_PER_BATCH:
            pieces.append(write_rows(tables.work, rows, log=id).part)
            rows, written_events = RowBatch(), cases.events
    if rows.executions:
        pieces.append(write_rows(tables.work, rows, log=id).part)
    selects = {table.name: select_from_parts(table, pieces, tables.work) for table in TABLES}
    written = write_selected(tables.connection, tables.work, selects, log=id)
    if written is None:
        raise invalid_log_error(0, "it has no <trace> with an <event>")
    cases.notes["stray_events"] = reader.stray_events
    return ConvertedLog(written.part, cases.events, reader.digest, dict(+cases.notes))
