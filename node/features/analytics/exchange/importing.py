"""A file in XES becomes one part, in a reader. It is written in pieces, which are put together at the end."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from node.features.analytics.exchange.cases import Cases
from node.features.analytics.exchange.state import Converted
from node.features.analytics.exchange.xes_reading import XesReader, invalid
from node.features.analytics.process.engine import rows_in
from node.features.analytics.process.tables import Tables
from node.features.analytics.schema import TABLES, Rows
from node.features.analytics.store.parts import Part
from node.features.analytics.store.writing import write_rows, write_selected

_EVENTS_AT_ONCE: Final = 20_000


def convert(tables: Tables, file: Path, *, tenant: str, workflow: str, id: str) -> Converted:
    """The part's files are in `tables.work`. Raises RequestInvalid and TooLarge."""
    reader, cases = XesReader(file), Cases(tenant, workflow)
    pieces: list[Part] = []
    rows, written_events = Rows(), 0
    for trace in reader.traces():
        cases.add(trace, rows)
        if cases.events - written_events >= _EVENTS_AT_ONCE:
            pieces.append(write_rows(tables.connection, tables.work, rows, log=id).part)
            rows, written_events = Rows(), cases.events
    if rows.executions:
        pieces.append(write_rows(tables.connection, tables.work, rows, log=id).part)
    selects = {table.name: rows_in(table, pieces, tables.work) for table in TABLES}
    written = write_selected(tables.connection, tables.work, selects, log=id)
    if written is None:
        raise invalid(0, "it has no <trace> with an <event>")
    cases.notes["stray_events"] = reader.stray_events
    return Converted(written.part, cases.events, reader.digest, dict(+cases.notes))
