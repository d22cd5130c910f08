"""Restores the step logs of a backup into a new data directory."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import msgspec

from node.features.executions.step_logs.lines import StepLine, StepLogCoverage
from node.features.executions.step_logs.store import FILE_NAME, StepLogSettings, StepLogStore

LINES: Final = "lines"
"""The backup's table of lines. Each row is a `StepLine`."""
RECLASSIFIED: Final = "reclassified"
"""The backup's table of the executions whose lines a scrub has deleted. Each row is an ID."""
COVERAGE: Final = "coverage"
"""The backup's table with one row, the `StepLogCoverage` of its lines."""


def install_logs(data_dir: Path, frames: Iterable[tuple[str, list[list[Any]]]]) -> None:
    """Create logs.db from the frames of a backup. Raises sqlite3.Error and msgspec.ValidationError."""
    with closing(StepLogStore(data_dir / FILE_NAME, StepLogSettings())) as store:
        for table, rows in frames:
            if table == LINES:
                store.restore(msgspec.convert(rows, list[StepLine]))
            elif table == RECLASSIFIED:
                store.restore_reclassified(msgspec.convert(rows, list[str]), time.time())
            elif table == COVERAGE:
                store.set_coverage(msgspec.convert(rows, tuple[StepLogCoverage])[0])


def record_missing_logs(data_dir: Path, until: float) -> None:
    """Create an empty logs.db that reports the logs from before `until` as not restored. Raises sqlite3.Error."""
    with closing(StepLogStore(data_dir / FILE_NAME, StepLogSettings())) as store:
        store.set_coverage(StepLogCoverage(since=until, restored_without_logs=True))
