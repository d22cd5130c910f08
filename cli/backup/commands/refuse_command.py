"""Refuse a command in the Raft log that has stopped a partition.

If a bug makes a committed command fail, its partition stops on every voter, and the error names the entry and the
command. This replaces the command with an audit record, and changes nothing else. Stop all voters, run it with
--dry-run on each, and continue only if none reports an error. Then run it on each, and start them.

\b
Examples:
  thaiyyal-node cluster refuse-command --entry 57 --command 0 --data-dir data
"""

from __future__ import annotations

from dataclasses import asdict
from functools import partial
from pathlib import Path

import click

from cli.backup.output import run_or_exit
from cli.common.options import confirm, json_option, partition_option, yes_option
from cli.ui.output import note, print_json

PARENT = "cluster"


@click.command()
@click.option(
    "--entry", required=True, type=click.IntRange(1), metavar="N", help="The log entry that the error names."
)
@click.option(
    "--command", "position", required=True, type=click.IntRange(0), metavar="N",
    help="The command that the error names.",
)  # fmt: skip
@click.option(
    "--data-dir", required=True, type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Data directory of a stopped voter.",
)  # fmt: skip
@partition_option("The partition that has stopped, if it is not `default`.")
@click.option("--dry-run", is_flag=True, help="Only check that the command fails on this voter.")
@yes_option
@json_option
def command(
    entry: int, position: int, data_dir: Path, partition: str | None, dry_run: bool, yes: bool, as_json: bool
) -> None:
    from node.features.backup.command_refusal import refuse_command

    refuse = partial(refuse_command, data_dir, partition or "default", entry, position)
    report = run_or_exit(partial(refuse, change=False))
    if report.status == "fails" and not dry_run:
        note(f"to be refused: {report.target}")
        confirm(
            "Did --dry-run succeed on every voter? If one has applied the command, their data will differ.",
            yes,
        )
        report = run_or_exit(partial(refuse, change=True))
    if as_json:
        print_json(asdict(report))
    elif report.status == "absent":
        click.echo(f"absent: this node does not have entry {entry}, and will get it from the leader")
    else:
        click.echo(f"{report.status}: {report.target}; digest {report.digest}")
