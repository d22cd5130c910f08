"""The `analytics export`, `import`, `logs` and `sync` commands."""

from __future__ import annotations

import contextlib
import re
import sys
import zlib
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any, BinaryIO, Final

import click

from cli.analytics.common import report_if_unknown, warn_of_gaps, warn_of_withheld
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.time_options import period_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text, one_line, size_text
from thaiyyal.client import RetrySettings

upload_bytes_max: Final = 256 * 1024 * 1024
"""The upload size limit, which matches the node's."""
_FORMATS: Final = {
    ".parquet": "parquet",
    ".csv": "csv",
    ".xes": "xes",
    ".json": "ocel",
    ".jsonocel": "ocel",
    ".ocel": "ocel",
}
_EXPORT_RETRY: Final = RetrySettings(response_timeout_s=200.0)
_GZIP: Final = b"\x1f\x8b"


@click.command("export")
@click.argument("workflow", required=False)
@click.option(
    "--format",
    "form",
    type=click.Choice(["parquet", "csv", "xes", "ocel"]),
    help="File format.  [default: from the extension of --output, or csv]",
)
@click.option(
    "--table",
    type=click.Choice(["executions", "steps", "waits"]),
    help="Table to export as Parquet or CSV.  [default: executions]",
)
@click.option("--last", metavar="DURATION", help="Length of the period, such as 90m.  [default: 7d]")
@period_option("--since", "since")
@period_option("--before", "until")
@click.option(
    "--tag", "tags", metavar="NAME", multiple=True, help="For OCEL: export this tag's values as objects."
)
@click.option("--starts", is_flag=True, help="For XES: add an event for the start of each attempt.")
@click.option(
    "--output",
    "-o",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="File to write. It appears only when it is complete.  [default: standard output]",
)
@node_option
def export_command(
    workflow: str | None, form: str | None, output: Path | None, addresses: list[str], **options: Any
) -> None:
    """Export executions as a Parquet, CSV, XES or OCEL 2.0 file.

    Without WORKFLOW, all workflows are exported.

    \b
    Example:
      thaiyyal-node analytics export order --last 30d -o order.parquet
    """
    output = None if output == Path("-") else output
    ending = output.suffix.lower() if output else ""
    chosen = form or (_FORMATS.get(ending) if ending else "csv")
    if chosen is None:
        raise exits.Stop(
            f"there is no format for {one_line(ending)}; name the file .parquet, .csv, .xes or .ocel, or give --format",
            exits.USAGE,
        )
    if chosen == "parquet" and output is None and sys.stdout.isatty():
        raise exits.Stop("Parquet cannot be printed to a terminal; give --output FILE", exits.USAGE)
    with _open_output(output) as out:

        def write(chunk: bytes) -> None:
            try:
                out.write(chunk)
            except OSError as error:  # The client would mistake an OSError for a network error.
                raise _OutputError(error) from error

        exported = call_node(
            addresses,
            lambda client: client.analytics.export(write, workflow, format=chosen, **options),
            retry=_EXPORT_RETRY,
        )
    counts = ", ".join(f"{count:,} {what}" for what, count in exported.counts.items())
    note(f"{counts}, {size_text(exported.bytes)}; complete until {exported.complete_until}")
    warn_of_gaps(exported.gaps)
    warn_of_withheld(exported.withheld)
    if not any(exported.counts.values()) and not (workflow and report_if_unknown(addresses, workflow)):
        note("no execution ended in this period; try a longer --last")


class _OutputError(Exception):
    """Wraps an OSError from writing the output."""


@contextlib.contextmanager
def _open_output(output: Path | None) -> Iterator[BinaryIO]:
    try:
        if output is None:
            yield sys.stdout.buffer
            sys.stdout.buffer.flush()
        elif output.exists() and not output.is_file():  # A device or a pipe.
            with output.open("wb") as out:
                yield out
        else:
            part = output.with_name(output.name + ".part")
            try:
                with part.open("wb") as out:
                    yield out
                part.replace(output)
            finally:
                part.unlink(missing_ok=True)
    except (OSError, _OutputError) as error:
        cause = error.args[0] if isinstance(error, _OutputError) else error
        if isinstance(cause, BrokenPipeError):
            raise cause from None
        raise exits.Stop(f"{output or 'standard output'}: {cause.strerror or cause}", exits.NOT_OK) from None


@click.command("import")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True))
@click.option(
    "--name", metavar="NAME", help="Name of the log, which appears as log/NAME.  [default: the file's name]"
)
@click.option("--replace", is_flag=True, help="Replace an existing log with this name.")
@change_request_options
@node_option
@json_option
def import_command(file: str, name: str | None, replace: bool, addresses: list[str], as_json: bool) -> None:
    """Import an external event log from FILE.xes or FILE.xes.gz.

    \b
    Example:
      thaiyyal-node analytics import orders.xes --name orders
    """
    chosen = name or _name_of(file)
    content = _read_compressed(file)
    log = call_node(addresses, lambda client: client.analytics.import_log(chosen, content, replace=replace))
    if as_json:
        print_json(asdict(log))
        return
    note(f"{log.workflow} has {log.cases:,} cases with {log.events:,} events")
    for each in log.notes:
        note(f"{each['text']}: {each['count']:,}")
    note(f"see its paths with: thaiyyal-node analytics paths {log.workflow}")


def _name_of(file: str) -> str:
    stem = re.sub(r"(?i)(\.xes|\.xml)?(\.gz)?$", "", Path(file).name)
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", stem).strip("._-")[:100]
    if not name:
        raise exits.Stop("cannot derive the log's name from the file; add --name NAME", exits.USAGE)
    return name


def _read_compressed(file: str) -> bytes:
    """Return the file's content compressed with gzip, which shrinks XES to about a twentieth."""
    content = bytearray()
    try:
        with click.open_file(file, "rb") as source:
            chunk = source.read(1 << 20)
            compressor = None if chunk.startswith(_GZIP) else zlib.compressobj(1, wbits=31)
            while chunk:
                content += chunk if compressor is None else compressor.compress(chunk)
                if len(content) > upload_bytes_max:
                    text = f"{file} has more than {size_text(upload_bytes_max)} after compression"
                    raise exits.Stop(f"{text} (limit: upload_bytes_max); split the log", exits.USAGE)
                chunk = source.read(1 << 20)
    except OSError as error:
        raise exits.Stop(f"{file}: {error.strerror}", exits.USAGE) from None
    return bytes(content + (b"" if compressor is None else compressor.flush()))


logs_command = CommandGroup("logs", help="List or delete imported event logs.")


@logs_command.command("list")
@node_option
@json_option
def list_logs_command(addresses: list[str], as_json: bool) -> None:
    """List the imported logs.

    \b
    Example:
      thaiyyal-node analytics logs list
    """
    logs = call_node(addresses, lambda client: client.analytics.logs())
    if as_json:
        print_json({"logs": [asdict(log) for log in logs]})
    elif not logs:
        note("no imported logs; import one with: thaiyyal-node analytics import FILE.xes")
    else:
        print_table(
            ("WORKFLOW", "CASES", "EVENTS", "SIZE", "IMPORTED", "BY"),
            [
                (log.workflow, log.cases, log.events, size_text(log.bytes), age_text(log.imported_at), log.by)
                for log in logs
            ],
        )


@logs_command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def delete_log_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete an imported log, with its rows.

    \b
    Example:
      thaiyyal-node analytics logs delete orders
    """
    call_node(addresses, lambda client: client.analytics.delete_log(name))
    report_result(f"the log {one_line(name)} is deleted", {"deleted": name}, as_json=as_json)


@click.command("sync")
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path))
@click.option("--all-tenants", is_flag=True, help="Include all tenants. This needs a cluster-wide role.")
@click.option(
    "--voter", metavar="NODE_ID", help="Copy only from this voter.  [default: the one used last time]"
)
@click.option("--verify", "verifies", is_flag=True, help="Also verify the hashes of existing files.")
@click.option(
    "--accept-gaps", "accepts_gaps", is_flag=True, help="Sync even if the voter's tables have gaps."
)
@node_option
@json_option
def sync_command(directory: Path, addresses: list[str], as_json: bool, **options: Any) -> None:
    """Copy the tables to DIRECTORY as Parquet files.

    Tools such as Trino, ClickHouse and Spark can read the copy. Run the command again to update it. It is safe to
    interrupt at any time.

    \b
    Example:
      thaiyyal-node analytics sync warehouse/
    """
    from cli.analytics.directory_sync import DirectorySyncOptions, sync

    try:
        done = call_node(
            addresses, lambda client: sync(client.analytics, directory, DirectorySyncOptions(**options), note)
        )
    except OSError as error:
        raise exits.Stop(f"{error.filename or directory}: {error.strerror or error}", exits.NOT_OK) from None
    manifest = done.manifest
    size = sum(entry.bytes for entry in manifest.files)
    if as_json:
        counts = {
            "files": len(manifest.files),
            "bytes": size,
            "fetched": done.fetched,
            "removed": done.removed,
        }
        print_json(
            {
                **counts,
                "complete_until": manifest.complete_until,
                "gaps": manifest.gaps,
                "node": manifest.node,
            }
        )
        return
    note(
        f"{directory} has {len(manifest.files):,} files, {size_text(size)}; complete until {manifest.complete_until}. "
        f"Fetched {done.fetched:,} ({size_text(done.fetched_bytes)}), removed {done.removed:,}"
    )
    warn_of_gaps(manifest.gaps)


COMMANDS: Final = (export_command, import_command, logs_command, sync_command)
