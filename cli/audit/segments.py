"""The `audit status`, `audit finalize` and `audit prove` commands."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

import click

from cli.common import options
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import always_json_option, json_option, node_option
from cli.common.time_options import datetime_from_ms
from cli.doctor.audit_checks import disk_text, ranges_text, span_text
from cli.ui.output import note, print_json

partition_option: Final = options.partition_option(
    "Use this partition's audit log.  [default: that of the tenant]"
)


@click.command("status")
@partition_option
@node_option
@json_option
def status_command(partition: str | None, addresses: list[str], as_json: bool) -> None:
    """Show the state of the audit log.

    The output covers segments, disk usage, the archive, the latest trusted timestamp and missing records.

    \b
    Example:
      thaiyyal-node audit status
    """
    status = call_node(addresses, lambda client: client.audit.status(partition=partition))
    if as_json:
        print_json(status)
        return
    for name, text in _lines(status):
        click.echo(f"{name:<14}{text}")


def _lines(status: Mapping[str, Any]) -> list[tuple[str, str]]:
    count, disk, archive, stamps = status["segments"], status["disk"], status["archive"], status["stamps"]
    finalized = f"{status['sealed']} of them in {count} {'segment' if count == 1 else 'segments'}"
    lines = [("records", f"{status['records']}, {finalized if count else 'none of them in a segment yet'}")]
    if status["gone"]:
        lines.append(("missing", f"records {ranges_text(status['gone'])}"))
    if disk is not None:
        text = f"{disk_text(disk['bytes'])} of {disk_text(disk['bytes_max'])}"
        if disk["reaches_s"] is not None:
            text += f", enough for {span_text(disk['reaches_s'])} at the last day's rate"
        lines.append(("disk", text + _failure_suffix(disk)))
        lines.append(
            ("archive", _archive_text(archive) if archive else "none (enable with `start --audit-archive`)")
        )
    timestamp_text = (
        "none yet" if stamps else "none" + " (enable with `start --audit-tsa`)" * (disk is not None)
    )
    if status["outside_time"] is not None:
        timestamp_text = (
            f"{datetime_from_ms(status['outside_time']):%F %T} UTC, "
            f"for records up to {status['outside_record']}"
        )
    lines.append(
        (
            "timestamp",
            timestamp_text + (f", from {stamps['address']}{_failure_suffix(stamps)}" if stamps else ""),
        )
    )
    for each in status.get("partitions", ()):
        records = "" if each["records"] is None else f", {each['records']} records"
        lines.append(("partition", f"{each['name']}: ID {each['audit_id']}{records}{_failure_suffix(each)}"))
    return lines


def _archive_text(archive: Mapping[str, Any]) -> str:
    behind = f"is missing {archive['behind']} finalized records" if archive["behind"] else "has every segment"
    return f"{archive['address']} {behind}{_failure_suffix(archive)}"


def _failure_suffix(part: Mapping[str, Any]) -> str:
    return f"; error: {part['problem']}" if part["problem"] else ""


@click.command("finalize")
@change_request_options
@node_option
@json_option
def seal_command(addresses: list[str], as_json: bool) -> None:
    """Finalize the open segment now, instead of at the end of the hour.

    The segment is then timestamped and archived. Each partition finalizes its own segment.

    \b
    Example:
      thaiyyal-node audit finalize
    """
    segment = call_node(addresses, lambda client: client.audit.finalize())
    if as_json:
        print_json(segment)
    else:
        click.echo(f"segment {segment['number']} has records {segment['first']} to {segment['last']}")


@click.command("prove")
@click.argument("number", type=click.IntRange(1, 2**63 - 1))
@partition_option
@node_option
@always_json_option
def prove_command(number: int, partition: str | None, addresses: list[str]) -> None:
    """Print a proof that record NUMBER is in the log.

    The proof reveals no other record. Check it with `audit verify`, or with the `verify.py` script of an archive.

    \b
    Example:
      thaiyyal-node audit prove 4711 > proof.json
    """
    proof = call_node(addresses, lambda client: client.audit.prove(number, partition=partition))
    click.echo(json.dumps(proof, separators=(",", ":")))  # ASCII is safe in any shell encoding.
    if not proof["segment"]["number"]:
        note(
            "the record's segment is still open, so the proof has no trusted timestamp; run `audit finalize` first"
        )
