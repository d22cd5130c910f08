"""Create evidence reports for SOC 2, ISO 27001, HIPAA, PCI DSS and GDPR.

A report runs checks on the audit log and the cluster's state, and maps them to the standard's controls. Each check
passes, has exceptions, has nothing to test, or needs external evidence. An auditor decides whether a control is met.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import click

from cli.audit.ca_certificates import ca_option, read_authorities
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.time_options import datetime_from_ms, period_option, to_day
from cli.ui.output import note, print_json, print_table
from cli.ui.text import one_line

PARENT = "audit"

_STANDARD: Final = click.Choice(["soc2", "iso27001", "hipaa", "pci", "gdpr"], case_sensitive=False)
_DAY: Final = click.DateTime(["%Y-%m-%d"])
_NAME: Final = re.compile(r"\w+(\.[a-z]+)?", re.ASCII)
_OPTIONAL_FILES: Final = ("processing.csv", "summary.csv", "interventions.csv")
_GROUPS_SHOWN_MAX: Final = 5

command = CommandGroup()


@command.command("report")
@click.argument("standard", type=_STANDARD)
@period_option("--since", "since", to_day, required=True, metavar="DAY", help="First day (UTC).")
@period_option("--before", "until", to_day, required=True, metavar="DAY")
@click.option(
    "--output",
    "-o",
    "out",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Write the signed report to FOLDER: index.html, CSV tables and oscal.json.",
)
@click.option("--tenant", metavar="NAME", help="Only this tenant.  [default: all that you are an admin of]")
@click.option("--organization", metavar="NAME", help="The organization to name at the top of the report.")
@click.option(
    "--force", is_flag=True, help="Write to FOLDER even if it is not empty, replacing any report in it."
)
@click.option(
    "--check",
    "is_strict",
    is_flag=True,
    help="Exit with status 1 if there are exceptions or the audit log is incomplete.",
)
@node_option
@json_option
def report_command(
    standard: str,
    since: str,
    until: str,
    out: Path | None,
    tenant: str | None,
    organization: str | None,
    force: bool,
    is_strict: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Check a period, and show the checks that have exceptions.

    Reports of a past period with the same author and organization are identical, except for the signature, because
    the first report saves the cluster's state.

    \b
    Example:
      thaiyyal-node audit compliance report soc2 \\
          --since 2026-01-01 --before 2026-04-01 --output q1/
    """
    first, last = _DAY(since), _DAY(until)
    if last < first:
        raise click.UsageError(
            f"the period is empty: its first day is {first:%F}, and its last day is {last:%F}"
        )
    period = (standard, first.date(), last.date())
    options: dict[str, Any] = {"tenant": tenant, "organization": organization, "on_progress": _print_progress}
    if out is None:
        report = call_node(addresses, lambda client: client.compliance.report(*period, **options))
    else:
        _check_output_folder(out, force=force)
        files = call_node(addresses, lambda client: client.compliance.files(*period, **options))
        _write(out, files)
        report = json.loads(files["report.json"])
    if as_json:
        print_json(report)
    else:
        _print(report, out)
    if is_strict and (report["counts"]["exceptions"] or not report["coverage"]["is_whole"]):
        sys.exit(exits.NOT_OK)


def _print_progress(progress: float) -> None:
    note(f"reading the audit log: {progress:.0%}")


def _check_output_folder(out: Path, *, force: bool) -> None:
    try:
        if not force and out.exists() and any(out.iterdir()):
            text = f"{out} is not empty; choose another folder, or write into it with --force"
            raise exits.Stop(text, exits.USAGE)
    except OSError as error:
        raise exits.Stop(f"{out}: {error.strerror or error}", exits.USAGE) from None


def _write(out: Path, files: Mapping[str, str]) -> None:
    if not all(map(_NAME.fullmatch, files)):
        raise exits.Stop("the node sent a report with invalid file names; nothing was written", exits.NOT_OK)
    try:
        out.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in (*files, *_OPTIONAL_FILES):
            (out / name).unlink(missing_ok=True)
        for name, text in files.items():
            with open(out / name, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
                file.write(text.encode())
    except OSError as error:
        raise exits.Stop(f"{error.filename or out}: {error.strerror or error}", exits.NOT_OK) from None


def _print(report: Mapping[str, Any], out: Path | None) -> None:
    """Print a report's summary."""
    counts = report["counts"]
    click.echo(f"{report['title']}, {_scope_text(report['tenant'])}")
    click.echo(f"Organization: {report['organization'] or 'Not specified (set it with --organization)'}")
    click.echo(f"Period:       {report['from']} to {report['to']} (UTC)")
    click.echo(f"Author:       {one_line(report['author'])}")
    click.echo(report["coverage"]["text"])
    click.echo(
        f"checks with exceptions: {counts['exceptions']}, passed: {counts['holds']}, "
        f"nothing to test: {counts['nothing_to_test']}, need external evidence: {counts['not_ours']}"
    )
    click.echo(f"manual interventions: {report['interventions_count']}")
    if rows := [row for check in report["checks"] for row in _exception_rows(check)]:
        print_table(("CHECK", "EXCEPTIONS", "RECORD", "WHO", "WHAT"), rows)
    for text in report["notes"][1:]:
        note(text)
    if out is None:
        note("add --output FOLDER to write the complete, signed report")
        return
    note(
        f"open {out / 'index.html'}; "
        f"check it with: thaiyyal-node audit compliance verify {shlex.quote(str(out))} --ca CA.CRT"
    )


def _exception_rows(check: Mapping[str, Any]) -> Iterator[tuple[object, ...]]:
    """Yield one row for each of a check's first groups of exceptions, and one row for all remaining exceptions."""
    shown = check["exception_groups"][:_GROUPS_SHOWN_MAX]
    for group in shown:
        yield check["id"], group["count"], next(iter(group["records"]), ""), group["who"], group["what"]
    if more := check["exceptions_count"] - sum(group["count"] for group in shown):
        yield check["id"], more, "", "", "others, which --output and --json list"


def _scope_text(tenant: str | None) -> str:
    return "all tenants" if tenant is None else f"tenant {tenant}"


@command.command("checks")
@click.argument("standard", type=_STANDARD, required=False)
@node_option
@json_option
def checks_command(standard: str | None, addresses: list[str], as_json: bool) -> None:
    """List all checks, or those of one standard with their controls.

    \b
    Example:
      thaiyyal-node audit compliance checks soc2
    """
    checks = call_node(addresses, lambda client: client.compliance.standards())["checks"]
    checks = [check for check in checks if standard is None or standard in check["controls"]]
    if as_json:
        print_json(checks)
        return
    print_table(
        ("CHECK", "EVIDENCE", "CONTROLS" if standard else "STANDARDS", "DESCRIPTION"),
        [
            (
                check["id"],
                "external" if check["basis"] == "none" else check["basis"],
                " ".join(check["controls"][standard] if standard else check["controls"]),
                check["says"],
            )
            for check in checks
        ],
    )


@command.command("verify")
@click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path))
@ca_option
@json_option
def verify_command(folder: Path, authorities: tuple[Path, ...], as_json: bool) -> None:
    """Verify the signature of a report folder offline.

    The exit status is 1 if the files are not the ones that the cluster signed.

    \b
    Example:
      thaiyyal-node audit compliance verify q1/ --ca ca.crt
    """
    from node.features.audit.compliance.signed_files import verify_report_folder
    from node.identity.chain_signatures import SignedHeadInvalid

    try:
        head, report, others = verify_report_folder(folder, read_authorities(authorities))
    except OSError as error:
        raise exits.Stop(f"{error.filename or folder}: {error.strerror or error}", exits.USAGE) from None
    except SignedHeadInvalid as error:
        if as_json:
            print_json({"sound": False, "problem": str(error)})
            sys.exit(exits.NOT_OK)
        raise exits.Stop(f"{folder} is not sound: {error}", exits.NOT_OK) from None
    if as_json:
        summary = {
            "standard": report.standard,
            "from": report.first_day,
            "to": report.last_day,
            "tenant": report.tenant,
            "organization": report.organization,
            "author": report.author or None,
        }
        signature = {
            "cluster": head.cluster,
            "sealed_at": datetime_from_ms(head.at).isoformat(),
            "sealed_by": head.node,
        }
        print_json({"sound": True, **summary, **signature, "unsigned": others})
        return
    period = f"{report.first_day} to {report.last_day}"
    click.echo(
        f"{folder} is sound: {report.title}, {period}, {_scope_text(report.tenant)}, cluster {head.cluster}"
    )
    click.echo(f"signed by node {head.node} on {datetime_from_ms(head.at):%F %T} UTC")
    if others:
        click.echo(f"unsigned files that are not part of the report: {', '.join(map(repr, others[:10]))}")
