"""Parts, the immutable storage units of the analytics tables.

A part has all the rows of some executions from one tenant and day, in one file per table.

    analytics/catalog.db                              the list of valid parts
    analytics/tables/TENANT/DAY/PART.TABLE.parquet
    analytics/work/                                   files of running jobs; emptied at startup
    analytics/damaged/                                quarantined files, retained for a week
"""

from __future__ import annotations

import hashlib
import re
from datetime import date
from pathlib import Path
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from node.system.disk import sha256_of

FOLDER: Final = "analytics"
CATALOG_FILE: Final = Path("catalog.db")
TABLES_FOLDER: Final = Path("tables")
WORK_FOLDER: Final = Path("work")
QUARANTINE_FOLDER: Final = Path("damaged")

_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()
_PLAIN: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}", re.ASCII)

PartName = Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]


class PartFile(Struct, frozen=True):
    """One table's file in a part. `columns` is the table's column count when the file was written."""

    table: Literal["executions", "steps", "waits"]
    rows: int
    bytes: int
    sha256: str
    columns: int


class TablePart(Struct, frozen=True):
    """The metadata of a part, which belongs to the slices of its executions. A table without rows has no file."""

    name: PartName
    tenant: str
    day: Annotated[int, Meta(ge=-_EPOCH_ORDINAL + 1, le=date.max.toordinal() - _EPOCH_ORDINAL)]
    since: float  # The earliest end time of an execution.
    until: float  # The latest end time.
    # The sum of the execution numbers. Nodes compare it, with the count, to detect differences.
    number_sum: int
    files: Annotated[tuple[PartFile, ...], Meta(min_length=1, max_length=3)]
    log: str = ""  # The imported log's ID, if any. Such a part may span days, and lives as long as the log.

    @property
    def executions(self) -> int:
        """The number of executions."""
        return self.files[0].rows

    @property
    def rows(self) -> int:
        """The row count of the largest table."""
        return max(file.rows for file in self.files)

    @property
    def bytes(self) -> int:
        """The total size of the files."""
        return sum(file.bytes for file in self.files)

    def file_name(self, table: str) -> str:
        """Return the name of a table's file, without its folder."""
        return f"{self.name}.{table}.parquet"

    def path(self, table: str) -> Path:
        """Return the path of a table's file, relative to the analytics folder."""
        return tenant_folder(self.tenant) / day_text(self.day) / self.file_name(table)


def tenant_folder(tenant: str) -> Path:
    """Return a tenant's folder, which is unique even on a case-insensitive file system."""
    is_plain = _PLAIN.fullmatch(tenant)
    return TABLES_FOLDER / (tenant if is_plain else "_" + hashlib.sha256(tenant.encode()).hexdigest()[:32])


def day_text(day: int) -> str:
    """Format a day number as an ISO date, such as 2026-12-30."""
    return date.fromordinal(_EPOCH_ORDINAL + day).isoformat()


def is_file_intact(path: Path, file: PartFile) -> bool:
    """Return whether the file exists with the expected size and hash."""
    try:
        return path.stat().st_size == file.bytes and sha256_of(path) == file.sha256
    except OSError:
        return False
