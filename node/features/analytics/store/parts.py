"""A part: some executions of one tenant and day, each of them whole, in a file for each table. It never changes.

analytics/catalog.db                                 which parts are valid
analytics/tables/TENANT/DAY/PART.TABLE.parquet
analytics/work/                                      of jobs under way; emptied at a start
analytics/damaged/                                   set aside, for a week
"""

from __future__ import annotations

import hashlib
import re
from datetime import date
from pathlib import Path
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

FOLDER: Final = "analytics"
CATALOG_FILE: Final = Path("catalog.db")
TABLES_FOLDER: Final = Path("tables")
WORK_FOLDER: Final = Path("work")
QUARANTINE_FOLDER: Final = Path("damaged")

_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()
_PLAIN: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}", re.ASCII)

PartName = Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]


class PartFile(Struct, frozen=True):
    """`columns`: how many the table had when it was written."""

    table: Literal["executions", "steps", "waits"]
    rows: int
    bytes: int
    sha256: str
    columns: int


class TablePart(Struct, frozen=True):
    """It belongs to the slices of its executions. A table without rows has no file."""

    name: PartName
    tenant: str
    day: Annotated[int, Meta(ge=-_EPOCH_ORDINAL + 1, le=date.max.toordinal() - _EPOCH_ORDINAL)]
    since: float  # the first end in it
    until: float  # the last
    number_sum: int  # of its executions: with their count it tells whether two nodes have the same
    files: Annotated[tuple[PartFile, ...], Meta(min_length=1, max_length=3)]
    log: str = (
        ""  # the id of the imported log that it is of: then it may have any days, and stays as long as that
    )

    @property
    def executions(self) -> int:
        """How many."""
        return self.files[0].rows

    @property
    def rows(self) -> int:
        """Of its biggest table."""
        return max(file.rows for file in self.files)

    @property
    def bytes(self) -> int:
        """Of all its files."""
        return sum(file.bytes for file in self.files)

    def file_name(self, table: str) -> str:
        """Without a folder."""
        return f"{self.name}.{table}.parquet"

    def path(self, table: str) -> Path:
        """Within the folder of analytics."""
        return tenant_folder(self.tenant) / day_text(self.day) / self.file_name(table)


def tenant_folder(tenant: str) -> Path:
    """Two tenants never share one, also where a file system knows no capitals."""
    is_plain = _PLAIN.fullmatch(tenant)
    return TABLES_FOLDER / (tenant if is_plain else "_" + hashlib.sha256(tenant.encode()).hexdigest()[:32])


def day_text(day: int) -> str:
    """2026-12-30."""
    return date.fromordinal(_EPOCH_ORDINAL + day).isoformat()


def sha256_of(path: Path) -> str:
    """Raises OSError."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def is_file_intact(path: Path, file: PartFile) -> bool:
    """Is it there, byte for byte?"""
    try:
        return path.stat().st_size == file.bytes and sha256_of(path) == file.sha256
    except OSError:
        return False
