"""The `audit verify` command, which checks archives, proofs and exports offline."""

from __future__ import annotations

import codecs
import io
import math
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, NoReturn

import click
import msgspec
from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    SpinnerColumn,
    TextColumn,
    TimeElapsedColumn,
)

from cli.audit.ca_certificates import read_authorities
from cli.common import exits
from cli.common.options import json_option
from cli.common.time_options import datetime_from_ms
from cli.ui.output import print_json
from cli.ui.text import json_text, one_line
lazy from cli.ui.consoles import live_console

if TYPE_CHECKING:
    from node.features.audit.log.verification.common_checks import AuditVerificationError

_CHAIN_ONLY: Final = " (or --chain-only, which detects corruption but not forgery)"
_FILE: Final = click.Path(exists=True, dir_okay=False, path_type=Path)
_HEAD_BYTES: Final = 64 * 1024  # Enough to distinguish a proof from an export.
_EXPORT_PATTERN: Final = re.compile(r'^\{"hash":"|^\{"seal":(?!.*"segment":)', re.MULTILINE)
_PROOF_PATTERN: Final = re.compile(r'"thaiyyal-(proof|segment)-|"authorities"\s*:')


def verify_export_file(file: Path, authorities: Any) -> Any:
    """Verify an export and return a summary of its contents. Raises `ChainBroken` if it is not intact."""
    from node.features.audit.log.verification.export_verifier import verify

    with file.open("rb") as source:
        return verify(_lines(source), authorities)


@click.command("verify")
@click.argument("file", metavar="ARCHIVE|PROOF|EXPORT")
@click.option(
    "--ca",
    "authorities",
    metavar="FILE",
    type=_FILE,
    multiple=True,
    help="The cluster's CA certificate (security/ca.crt on any node). May be repeated. By default, an archive or "
    "a proof is checked against the certificate that it contains, and an export against the one in ./thaiyyal-data.",
)
@click.option(
    "--tsa-ca",
    "time_authorities",
    metavar="FILE",
    type=_FILE,
    multiple=True,
    help="CA certificate of the timestamp authority. May be repeated.",
)
@click.option(
    "--from",
    "start",
    metavar="SEGMENT",
    type=click.IntRange(1, 10**10 - 1),
    help="Start at this segment of an archive, if older ones were deleted on purpose.",
)
@click.option(
    "--late",
    "late_hours",
    metavar="HOURS",
    type=float,
    help="Maximum delay between the end of a segment and its timestamp.  [default: 24]",
)
@click.option(
    "--chain-only",
    is_flag=True,
    help="Skip an export's signature check. Detects corruption, but not forgery.",
)
@json_option
def verify_command(
    file: str,
    authorities: tuple[Path, ...],
    time_authorities: tuple[Path, ...],
    start: int | None,
    late_hours: float | None,
    chain_only: bool,
    as_json: bool,
) -> None:
    """Check an archive, a proof or an export for tampering, offline.

    The command detects records that were changed, moved, added or removed. An archive is a directory or
    s3://BUCKET/PREFIX. A proof is the output of `audit prove`, and an export is the output of `audit export`. The
    command reports the first fault. If it finds none, it lists anything that it could not check.

    The exit status is 1 if there is a fault, and 2 if the input cannot be checked.

    \b
    Examples:
      thaiyyal-node audit verify audit.jsonl --ca ca.crt
      thaiyyal-node audit verify s3://audit/prod --ca ca.crt --tsa-ca tsa.crt
    """
    if late_hours is not None and not 0 <= late_hours < math.inf:
        raise click.BadParameter("give a number of hours, 0 or more", param_hint="'--late'")
    if not file:
        raise click.UsageError("name an archive, a proof or an export")
    try:
        if "://" in file or Path(file).is_dir():
            _reject_options("an archive", {"--chain-only": chain_only or None})
            _verify_archive(
                file, _verification_options(authorities, time_authorities, late_hours), start or 1, as_json
            )
            return
        with Path(file).open("rb") as opened:
            head = opened.read(_HEAD_BYTES)
            if _is_proof(file, head):
                _reject_options("a proof", {"--chain-only": chain_only or None, "--from": start})
                _verify_proof(
                    file,
                    head,
                    opened,
                    _verification_options(authorities, time_authorities, late_hours),
                    as_json,
                )
                return
            _reject_options(
                "an export", {"--tsa-ca": time_authorities or None, "--from": start, "--late": late_hours}
            )
            known = None if chain_only else read_authorities(authorities, otherwise=_CHAIN_ONLY)
            _verify_export(file, _lines(opened, head), known, as_json)
    except BrokenPipeError:
        raise
    except OSError as error:
        text = f"{error.filename or file} cannot be checked: {error.strerror or error}"
        raise exits.Stop(one_line(text), exits.USAGE) from None


def _reject_options(what: str, options: Mapping[str, object]) -> None:
    for name, value in options.items():
        if value is not None:
            raise click.UsageError(f"{name} does not apply to {what}")


def _verification_options(
    authorities: tuple[Path, ...], time_authorities: tuple[Path, ...], late_hours: float | None
) -> dict[str, Any]:
    """Return the keyword arguments for verifying an archive or a proof."""
    from node.features.audit.log.verification.common_checks import LATE_HOURS

    return {
        "authorities": read_authorities(authorities) if authorities else [],
        "time_authorities": read_authorities(time_authorities) if time_authorities else [],
        "late_hours": LATE_HOURS if late_hours is None else late_hours,
    }


def _is_proof(source: str, head: bytes) -> bool:
    """Return True for a proof and False for an export, even a damaged one. Raises `exits.Stop` for other files."""
    from node.features.audit.log.verification.proof_verifier import detect_encoding

    if head.startswith(b"\x1f\x8b") or source.endswith((".seal.json", ".tsr", ".index")):
        text = f"{source} cannot be checked on its own; give the archive's top directory, or decompress the export"
        raise exits.Stop(text, exits.USAGE)
    encoding = detect_encoding(head)
    text = head.decode(encoding, "replace")
    if _EXPORT_PATTERN.search(text) is None:
        return source.endswith(".json") or _PROOF_PATTERN.search(text) is not None
    if encoding == "utf-16" or head.startswith(codecs.BOM_UTF8):
        text = f"{source} is an export that was re-saved as UTF-16 or with a byte-order mark"
        raise exits.Stop(f"{text}: check the original file that `audit export` wrote", exits.USAGE)
    return False


def _verify_archive(source: str, rules: Mapping[str, Any], start: int, as_json: bool) -> None:
    from node.features.audit.log.verification.archive_readers import open_archive
    from node.features.audit.log.verification.archive_verifier import verify_archive
    from node.features.audit.log.verification.common_checks import AuditVerificationError, format_time
    from node.worker.settings import slots_auto

    try:
        files = open_archive(source)
    except ValueError as error:
        raise exits.Stop(str(error), exits.USAGE) from None
    console = live_console(stderr=True)
    bar = Progress(
        SpinnerColumn(), TextColumn("segments"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn(),
        console=console, transient=True, disable=not console.is_terminal,
    )  # fmt: skip
    task = bar.add_task("segments", total=None)
    try:
        with bar:
            sound = verify_archive(
                files,
                **rules,
                start=start,
                processes=slots_auto(),
                progress=lambda done, total: bar.update(task, completed=done, total=total),
            )
    except AuditVerificationError as fault:
        location = f"segment {fault.segment} of cluster {fault.cluster}: " if fault.cluster else ""
        _exit_with_fault(fault, f"{source} is not sound ({fault.kind}): {location}{fault.problem}", as_json)
    if as_json:
        print_json({"sound": True, **msgspec.to_builtins(sound)})
        return
    for each in sound.clusters:
        cluster = f"cluster {each.cluster}: " if len(sound.clusters) > 1 else ""
        time = (
            "no trusted timestamp"
            if each.outside_time is None
            else f"last trusted timestamp {format_time(each.outside_time)}"
        )
        (first, last), records = each.segments, each.records
        segments = f"segment {first} is" if first == last else f"segments {first} to {last} are"
        click.echo(f"{cluster}{segments} sound: records {records[0]} to {records[1]}; {time}")
    _print_unchecked(sound.unchecked)


def _verify_proof(source: str, head: bytes, rest: IO[bytes], rules: Mapping[str, Any], as_json: bool) -> None:
    from node.features.audit.log.verification.common_checks import AuditVerificationError, format_time
    from node.features.audit.log.verification.proof_verifier import PROOF_BYTES_MAX, verify_proof

    try:
        proven = verify_proof(head + rest.read(PROOF_BYTES_MAX), **rules)
    except AuditVerificationError as fault:
        _exit_with_fault(fault, f"{source} is not sound ({fault.kind}): {fault.problem}", as_json)
    if as_json:
        print_json({"sound": True, **msgspec.structs.asdict(proven)})
        return
    time = (
        "no trusted timestamp"
        if proven.outside_time is None
        else f"trusted timestamp {format_time(proven.outside_time)}"
    )
    segment = f"segment {proven.segment}" if proven.segment else "the open segment"
    location = f"{segment} of cluster {proven.cluster}"
    click.echo(one_line(f"record {proven.record['number']} is sound: it is in {location}; {time}"))
    click.echo(one_line(json_text(proven.record)))
    _print_unchecked(proven.unchecked)


def _exit_with_fault(fault: AuditVerificationError, text: str, as_json: bool) -> NoReturn:
    if not as_json:
        raise exits.Stop(one_line(text), exits.NOT_OK) from None
    location = {"kind": fault.kind, "cluster": fault.cluster, "segment": fault.segment}
    print_json({"sound": False, **location, "problem": fault.problem})
    sys.exit(exits.NOT_OK)


def _print_unchecked(texts: Iterable[str]) -> None:
    for text in texts:
        click.echo(f"not checked: {one_line(text)}")


def _lines(file: IO[bytes], begin: bytes = b"") -> Iterator[bytes]:
    """Yield the lines of an export whose `head` was already read. The file may be a pipe, which cannot be rewound."""
    from node.features.audit.log.verification.export_verifier import LINE_BYTES_MAX

    yield from io.BytesIO(begin + file.readline(LINE_BYTES_MAX + 1))
    yield from iter(lambda: file.readline(LINE_BYTES_MAX + 1), b"")


def _verify_export(file: str, lines: Iterable[bytes], authorities: Any, as_json: bool) -> None:
    from node.features.audit.log.verification.export_verifier import ChainBroken, verify

    try:
        found = verify(lines, authorities)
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
                "sealed_at": datetime_from_ms(found.sealed_at).isoformat(),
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
        click.echo(
            f"{found.withheld} of them belong to other tenants or have moved away, and are included only as hashes"
        )
    moment = f"{datetime_from_ms(found.sealed_at):%F %T} UTC"
    if found.signatures_checked:
        click.echo(f"signed by node {found.sealed_by} on {moment}; later records are not included")
    else:
        click.echo("the signature was not checked, so a completely forged export would not be detected")
