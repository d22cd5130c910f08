"""The analytics queries for exports, imports and file downloads."""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsQuery, WithheldValue
from node.errors import Forbidden, NotFound, TooLarge, Unavailable
from node.features.analytics.exchange import limits
from node.features.analytics.exchange.state import ConvertedLog
from node.features.analytics.schema import DAY_S, EXECUTIONS, LOG_PREFIX, TABLES
from node.features.analytics.store.parts import WORK_FOLDER, PartName, TablePart, is_file_intact
from node.features.analytics.withheld import withheld_in

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

UPLOAD_FILE: Final = "upload"
"""The name of a client's uploaded file in a working folder."""
_OUTPUT_FILE: Final = "out"

TableName = Literal["executions", "steps", "waits"]
Format = Literal["parquet", "csv", "xes", "ocel"]


class ExportSummary(Struct, frozen=True):
    """The size of an export. `counts` has the number of rows, or of the format's own items, such as events."""

    counts: dict[str, int]
    bytes: int


class ExportExecutions(AnalyticsQuery[ExportSummary], frozen=True, tag="Export"):
    """Writes an export file. If `workflow` is None, all workflows are included. Raises TooLarge."""

    s_max = limits.export_s_max
    format: Format
    workflow: str | None
    since: float
    until: float
    table: TableName = "executions"
    tags: tuple[str, ...] = ()
    starts: bool = False

    def period(self) -> tuple[float, float]:
        return self.since, self.until

    def answer(self, tables: AnalyticsViews) -> ExportSummary:
        from node.features.analytics.exchange import ocel_writer, table_export, xes_writer

        selection, out = (
            table_export.ExportSelection(tables, self.workflow, self.since, self.until),
            tables.work / _OUTPUT_FILE,
        )
        if self.format == "xes":
            counts = xes_writer.write_xes(
                selection, self.workflow or "all workflows", out, starts=self.starts
            )
        elif self.format == "ocel":
            counts = ocel_writer.write_ocel(selection, self.tags, out)
        else:
            [table] = [table for table in TABLES if table.name == self.table]
            write = table_export.write_csv if self.format == "csv" else table_export.write_parquet
            counts = {"rows": write(selection, table, out)}
        return ExportSummary(counts, out.stat().st_size)

    def withheld(self, tables: AnalyticsViews, answer: ExportSummary) -> tuple[WithheldValue, ...]:
        from node.features.analytics.exchange.table_export import ExportSelection

        table = self.table if self.format in ("parquet", "csv") else None
        has_facts = self.format == "xes" or table == "executions"
        rows = ExportSelection(tables, self.workflow, self.since, self.until).subquery(EXECUTIONS)
        return withheld_in(tables, facts=None if has_facts else (), input_hashes=table == "steps", rows=rows)


class ReadXes(AnalyticsQuery[ConvertedLog], frozen=True):
    """Converts an uploaded XES file into the files of a part.

    `folder` contains the `UPLOAD_FILE`, and its name becomes the log's ID. Raises RequestInvalid or TooLarge.
    """

    s_max = limits.import_s_max
    needs_tables = False
    folder: PartName
    tenant: str
    name: str

    def answer(self, tables: AnalyticsViews) -> ConvertedLog:
        from node.features.analytics.exchange.xes_import import convert_xes

        file, workflow = WORK_FOLDER / self.folder / UPLOAD_FILE, LOG_PREFIX + self.name
        return convert_xes(tables, file, tenant=self.tenant, workflow=workflow, id=self.folder)


class ListParts(AnalyticsQuery[list[TablePart]], frozen=True):
    """Lists the valid parts. Raises Forbidden or TooLarge."""

    def answer(self, tables: AnalyticsViews) -> list[TablePart]:
        _check_unrestricted(tables)
        if len(tables.parts) > limits.parts_listed_max:
            text = f"the tables have more than {limits.parts_listed_max} parts (limit: parts_listed_max)"
            raise TooLarge(f"{text}; copy each tenant into a separate directory")
        return list(tables.parts)


class GetPartFile(AnalyticsQuery[int], frozen=True, tag="GiveFile"):
    """Outputs one file of a valid part, and returns its size. Raises Forbidden or NotFound."""

    part: str
    table: str
    day: int

    def period(self) -> tuple[float, float]:
        return self.day * DAY_S, (self.day + 1) * DAY_S

    def answer(self, tables: AnalyticsViews) -> int:
        import duckdb

        _check_unrestricted(tables)
        parts = [part for part in tables.parts if part.name == self.part]
        files = [file for part in parts for file in part.files if file.table == self.table]
        if not files:
            raise NotFound(
                "this voter has no such file; it may have been merged with others, so list the files again"
            )
        path = parts[0].path(self.table)
        # The IOException cause makes the reader report the file for quarantine and repair.
        if not is_file_intact(path, files[0]):
            raise Unavailable("the file is damaged") from duckdb.IOException(path.name)
        try:
            os.link(path, tables.work / _OUTPUT_FILE)
        except OSError:
            shutil.copyfile(path, tables.work / _OUTPUT_FILE)
        return files[0].bytes


def _check_unrestricted(tables: AnalyticsViews) -> None:
    if not tables.is_whole:
        raise Forbidden(
            "each file has rows of all workflows, and access rules hide some of them from you; use a login "
            "that may read all workflows, or export the ones you may read with `thaiyyal-node analytics "
            "export`"
        )
