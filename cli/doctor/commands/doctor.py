"""Check a live cluster: leader, fault tolerance, blocked starts, and each node's disk, services and clock.

Each finding says what to do. The exit status is 1 if a check fails.

\b
Examples:
  thaiyyal-node doctor
  thaiyyal-node doctor --strict --json
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

import click
from rich.text import Text

from cli.common import exits
from cli.common.options import json_option, node_option
from cli.doctor.cluster_checks import examine, gather
from cli.doctor.findings import HealthFinding
from cli.ui.hints import with_program_name
from cli.ui.output import out_console, plain_table, print_json

SECTION = "Everyday commands"
ORDER = 110

_VERDICT_SYMBOLS: Final = {
    "ok": ("✓", "green"),
    "warn": ("!", "yellow"),
    "fail": ("✗", "red"),
    "unknown": ("?", "yellow"),
}


@click.command()
@click.option("--strict", is_flag=True, help="Exit with status 1 for warnings too.")
@click.option(
    "--chaos",
    is_flag=True,
    help="Start a temporary local cluster instead, inject four kinds of fault, and count lost or duplicated work.",
)
@node_option
@json_option
def command(strict: bool, chaos: bool, addresses: list[str], as_json: bool) -> None:
    if chaos:
        from cli.server.chaos.faults import run_chaos

        run_chaos(as_json=as_json)
        return
    findings = examine(asyncio.run(gather(addresses)))
    worst = "fail" if any(found.verdict == "fail" for found in findings) else "warn"
    bad = [found for found in findings if found.verdict in ("warn", "fail")]
    if as_json:
        print_json({"well": not bad, "findings": [asdict(found) for found in findings]})
    else:
        _print(findings)
    if bad and (worst == "fail" or strict):
        raise SystemExit(exits.NOT_OK)


def _print(findings: Sequence[HealthFinding]) -> None:
    console = out_console()
    console.print(
        plain_table(
            ("", "CHECK", "DETAIL"),
            [(Text(*_VERDICT_SYMBOLS[found.verdict]), found.label, found.text) for found in findings],
        )
    )
    if all(found.verdict in ("ok", "unknown") for found in findings):
        console.print(Text("the cluster is healthy", style="green"))
    advice = [found for found in findings if found.what_to_do and found.verdict != "ok"]
    for found in advice:
        console.print(
            Text.assemble(
                (f"{found.label}: ", _VERDICT_SYMBOLS[found.verdict][1]), with_program_name(found.what_to_do)
            )
        )
