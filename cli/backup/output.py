"""Prints summaries of backups, and reports backups that cannot be used."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from cli.common import exits
from cli.ui.output import note, print_json
from cli.ui.text import size_text


def run_or_exit[T](work: Callable[[], T]) -> T:
    """Call `work`, and turn a backup or directory error into a one-line message instead of a traceback."""
    from node.errors import ThaiyyalError
    from raft.errors import RaftError

    try:
        return work()
    except (ThaiyyalError, RaftError) as error:
        raise exits.Stop(str(error), exits.CANNOT_START) from None
    except OSError as error:
        raise exits.Stop(f"{error.filename or ''}: {error.strerror or error}", exits.CANNOT_START) from None


def creation_time(summary: Any) -> datetime:
    """Return when a backup or key file was created."""
    return datetime.fromtimestamp(summary.header.created_at, UTC)


def print_summary(
    file: Path,
    summary: Any,
    as_json: bool,
    *,
    keys: tuple[Path, Any] | None = None,
    classified: dict[str, int] | None = None,
    contents: list[dict[str, Any]] | None = None,
) -> None:
    """Describe a verified backup and its key file. `classified` and `contents` are added to the JSON output."""
    if as_json:
        print_json(
            {
                **_summary_json(file, summary),
                "executions_live": summary.executions_live,
                "executions_ended": summary.executions_ended,
                "workflows": summary.workflows,
                "audit_records_left_out": summary.header.audit_left_out,
                "has_step_logs": summary.header.has_step_logs,
                **_partitions_json(summary),
                **({"keys": _summary_json(*keys)} if keys else {}),
                **({"marked": classified} if classified else {}),
                **({"contents": contents} if contents else {}),
            }
        )
        return
    click.echo(
        f"{_summary_line(file, summary)}: {summary.executions_live} live "
        f"and {summary.executions_ended} ended executions, "
        f"{summary.workflows} workflows; verified"
    )
    for part in _parts(summary):
        click.echo(
            f"  partition {part.header.partition.name}: {part.executions_live} live and {part.executions_ended} "
            f"ended executions, {part.workflows} workflows"
        )
    if keys:
        click.echo(f"{_summary_line(*keys)}: the keys for personal data; verified")
    if left_out := summary.header.audit_left_out:
        note(f"warning: {left_out} audit records are neither archived nor in this file")


def _parts(summary: Any) -> tuple[Any, ...]:
    """Return the summary of each partition, or none for the backup of a cluster that has only `default`."""
    return (summary.parts or (summary,)) if summary.header.part else ()


def _partitions_json(summary: Any) -> dict[str, list[str]]:
    if summary.header.part is None:
        return {}
    names = [part.header.partition.name for part in _parts(summary)]
    return {"partitions": names, "separate_partitions": list(summary.header.part.separate)}


def _summary_line(file: Path, summary: Any) -> str:
    return (
        f"{file}: {size_text(summary.size)}, created {creation_time(summary):%F %T} "
        f"UTC at entry {summary.header.applied_index}"
    )


def _summary_json(file: Path, summary: Any) -> dict[str, Any]:
    return {
        "file": str(file),
        "size": summary.size,
        "sha256": summary.digest,
        "created_at": creation_time(summary).isoformat(timespec="seconds"),
        "applied_index": summary.header.applied_index,
    }
