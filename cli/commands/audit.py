"""Who did what, from where, when, and what became of it: `list`, `export`, `verify`.

Each call that changes something leaves a record, and each that was denied. Records are chained: whoever changes or
removes one breaks the chain, and `verify` names the place.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import sys
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import click

from cli import exits
from cli.authorities import ca_option, read_authorities
from cli.hints import again
from cli.options import Group, duration_s, json_option, node_option
from cli.output import note, print_json, print_table
from cli.questions import ask
from thaiyyal.client import Client
from workflow.moments import read_moment

SECTION = "Look after security"
ORDER = 10

_CHAIN_ONLY: Final = " (or --chain-only, which finds damage but no forgery)"


def _moment(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    """`2h` (so long ago), `2026-12-17`, `2026-12-17T08:00:00+01:00` as Unix time; UTC where no zone is given."""
    if value is None:
        return None
    if re.fullmatch("[12][0-9]{7}", value) is None:  # 20261217 is a day, not so many seconds
        with suppress(ValueError):
            return datetime.now(UTC).timestamp() - duration_s(value)
    try:
        found = read_moment(value)
    except ValueError:
        text = f"{value!r} is no time; give a date (2026-12-17), a date with a time, or how long ago: 90s, 5m, 2h, 1d"
        raise click.BadParameter(text, context, parameter) from None
    return (found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp()


_since = click.option("--since", metavar="TIME", callback=_moment, help="Not earlier: 2h (ago), 2026-12-17.")
_until = click.option("--until", metavar="TIME", callback=_moment, help="Only what is earlier.")


command = Group()


@command.command("list")
@click.option("--who", metavar="TEXT", help="Only callers with this in their name.")
@click.option("--action", metavar="NAME", help="Only this operation of the API, as startExecution.")
@click.option("--target", metavar="ID", help="Only what was done to this.")
@click.option("--tenant", metavar="NAME", help="Only those of this tenant.")
@click.option("--refused", is_flag=True, help="Only what was denied or refused.")
@_since
@_until
@click.option("--limit", type=click.IntRange(1, 500), default=50, show_default=True)
@click.option("--cursor", help="Continue a list; the page before printed it.")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool, **wanted: Any) -> None:
    """List records, newest first."""
    records, more = ask(addresses, lambda client: client.audit.list(**wanted))
    if as_json:
        print_json({"records": list(records), "cursor": more})
        return
    if records:
        print_table(
            ("NUMBER", "TIME (UTC)", "WHO", "FROM", "ACTION", "TARGET", "OUTCOME"),
            [
                (
                    record["number"],
                    f"{_time(record['at']):%F %T}",
                    record["who"],
                    record.get("from", ""),
                    record["action"],
                    record.get("target", ""),
                    record.get("outcome", "done") + (f" ×{record['count']}" if "count" in record else ""),
                )
                for record in records
            ],
            drops=("FROM", "NUMBER"),
        )
    else:
        note("no records" + (" match here" if more else ""))
    if more:
        note(f"more: {again('--cursor', str(more))}")


def _time(at: int) -> datetime:
    return datetime.fromtimestamp(at / 1000, UTC)


@command.command("export")
@click.argument("file", metavar="FILE", type=click.Path(dir_okay=False, path_type=Path))
@click.option("--execution", metavar="ID", help="The history of this execution, not the audit log.")
@click.option(
    "--tenant", metavar="NAME", help="As this tenant may see it: of others' records the hashes only."
)
@_since
@_until
@click.option("--force", is_flag=True, help="Replace FILE when it is there already.")
@node_option
def export_command(
    file: Path, execution: str | None, force: bool, addresses: list[str], **wanted: Any
) -> None:
    """Write signed records to FILE, one JSON object a line, oldest first; `-` is standard output.

    FILE appears only when it is whole. `audit verify` checks it, on any machine.
    """
    from node.features.audit.verify import ChainBroken

    if execution is not None and any(value is not None for value in wanted.values()):
        raise click.UsageError("--execution goes without --tenant, --since and --until")
    if str(file) == "-":
        asyncio.run(_export(addresses, execution, wanted, sys.stdout.fileno()))
        return
    if file.exists() and not force:
        text = f"{file} is there already; choose another name, or replace it with --force"
        raise exits.Stop(text, exits.USAGE)
    part = file.with_name(file.name + ".part")
    try:
        out = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        try:
            asyncio.run(_export(addresses, execution, wanted, out))
            os.fsync(out)
        finally:
            os.close(out)
        found = _checked(part, None)
        os.replace(part, file)
    except OSError as error:
        raise exits.Stop(f"{error.filename or part}: {error.strerror or error}", exits.NOT_OK) from None
    except ChainBroken as error:
        raise exits.Stop(
            f"the node sent no whole export ({error.message}); try again", exits.NOT_OK
        ) from None
    finally:
        with suppress(OSError):
            part.unlink(missing_ok=True)
    click.echo(f"{file}: {max(found.last - found.first + 1, 0)} records")
    note(f"check it with: thaiyyal-node audit verify {shlex.quote(str(file))} --ca CA.CRT")


async def _export(addresses: list[str], execution: str | None, wanted: dict[str, Any], out: int) -> None:
    async with Client(addresses) as client:
        log = client.audit
        pieces = log.export(**wanted) if execution is None else log.export_history(execution)
        async for piece in pieces:
            view = memoryview(piece)
            while view:
                view = view[os.write(out, view) :]


def _checked(file: Path, authorities: Any) -> Any:
    from node.features.audit.verify import LINE_BYTES_MAX, verify

    with file.open("rb") as source:
        return verify(iter(lambda: source.readline(LINE_BYTES_MAX + 1), b""), authorities)


@command.command("verify")
@click.argument("file", metavar="FILE", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@ca_option
@click.option("--chain-only", is_flag=True, help="Do not check who signed it: finds damage, no forgery.")
@json_option
def verify_command(file: Path, authorities: tuple[Path, ...], chain_only: bool, as_json: bool) -> None:
    """Check an export without a node: was a record changed, moved, added or removed, and which is the first?

    Exit status 1 when something is wrong.
    """
    from node.features.audit.verify import ChainBroken

    try:
        found = _checked(file, None if chain_only else read_authorities(authorities, otherwise=_CHAIN_ONLY))
    except OSError as error:
        raise exits.Stop(f"{file}: {error.strerror or error}", exits.USAGE) from None
    except ChainBroken as broken:
        if as_json:
            document = {
                "sound": False,
                "problem": broken.message,
                "line": broken.line,
                "record": broken.number,
            }
            print_json(document)
            sys.exit(exits.NOT_OK)
        raise exits.Stop(f"{file} is not sound: {broken.message}", exits.NOT_OK) from None
    if as_json:
        print_json(
            {
                "sound": True,
                "chain": found.chain,
                "cluster": found.cluster,
                "first": found.first,
                "last": found.last,
                "withheld": found.withheld,
                "sealed_at": _time(found.sealed_at).isoformat(),
                "sealed_by": found.sealed_by,
                "signatures_checked": found.signatures_checked,
            }
        )
        return
    count = found.last - found.first + 1
    records = f"records {found.first} to {found.last}" if count > 0 else "no records"
    what = "the audit log" if found.chain == "audit" else found.chain.replace(":", " ")
    click.echo(f"{file} is sound: {records} of {what}, cluster {found.cluster}")
    if found.withheld:
        click.echo(f"{found.withheld} of them are other tenants', and shown as hashes only")
    moment = f"{_time(found.sealed_at):%F %T} UTC"
    if found.signatures_checked:
        click.echo(f"signed by node {found.sealed_by} on {moment}; what came later is not in it")
    else:
        click.echo("who signed it was not checked: somebody who made all of it anew would not be noticed")
