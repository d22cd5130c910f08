"""Recover a cluster that has permanently lost most of its voters.

This turns the data directory of a surviving voter into a single-node cluster. Writes that only the lost voters
acknowledged are lost, so run it on the voter with the newest data. The command first shows what that voter has, and
changes nothing until you confirm. It includes every partition in which the node votes.

With --partition, it recovers only that partition, and the node stays in its cluster. The partition's folder in
DIR/partitions may be a copy from another of its voters.

\b
Examples:
  thaiyyal-node cluster recover --single --data-dir thaiyyal-data
  thaiyyal-node cluster recover --single --partition eu --data-dir data
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Final

import click

from cli.backup.output import run_or_exit
from cli.common.options import confirm, json_option, partition_option, yes_option
from cli.ui.output import note, print_json

PARENT = "cluster"

# The user must type this before the old cluster's log is abandoned.
_CONFIRMATION_WORD: Final = "recover"


@click.command()
@click.option("--single", is_flag=True, required=True, help="Make this node the only voter.")
@click.option(
    "--data-dir", required=True, type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Data directory of a stopped voter.",
)  # fmt: skip
@partition_option("Recover only this partition, while `default` is healthy.")
@click.option(
    "--keep-tokens",
    is_flag=True,
    help="Keep API tokens and temporary grants active, instead of suspending them.",
)
@yes_option
@json_option
def command(
    single: bool, data_dir: Path, partition: str | None, keep_tokens: bool, yes: bool, as_json: bool
) -> None:
    from node.features.backup.recovery import inspect_voter, recover_single

    if partition is not None:
        _recover_partition(data_dir, partition, keep_tokens=keep_tokens, yes=yes, as_json=as_json)
        return
    report = run_or_exit(lambda: inspect_voter(data_dir, keep_tokens=keep_tokens))
    click.echo(report.text(), err=as_json)
    _confirm(yes)
    done = run_or_exit(lambda: recover_single(data_dir, keep_tokens=keep_tokens))
    if as_json:
        old_keys = done.identity_kept_at and str(done.identity_kept_at)
        print_json({"recovered": str(data_dir), "old_keys": old_keys})
    if done.identity_kept_at is not None:
        note(f"the keys of the old cluster were saved in {done.identity_kept_at}")
    note(
        "recovered; start the node, and then join other nodes with new tokens: "
        f"thaiyyal-node start --data-dir {shlex.quote(str(data_dir))}"
    )


def _recover_partition(data_dir: Path, name: str, *, keep_tokens: bool, yes: bool, as_json: bool) -> None:
    from node.features.backup.partition_recovery import recover_partition

    lines = run_or_exit(lambda: recover_partition(data_dir, name, change=False))
    lines += [
        "may be lost: later entries that its other voters acknowledged without this node",
        "    (recover the voter with the highest term, then the highest entry)",
    ]
    if not keep_tokens:
        lines.append("suspended: the temporary grants of its tenants; keep them active with --keep-tokens")
    click.echo("\n".join(lines), err=as_json)
    _confirm(yes)
    run_or_exit(lambda: recover_partition(data_dir, name, change=True, keep_tokens=keep_tokens))
    if as_json:
        print_json({"recovered": str(data_dir), "partition": name})
    note(
        f"recovered; start this node as usual, and it becomes the first voter of partition {name}. Then remove the "
        "lost nodes: thaiyyal-node cluster remove NODE"
    )


def _confirm(yes: bool) -> None:
    question = "Are the other voters permanently lost? If you can start one, do that instead."
    confirm(question, yes, word=_CONFIRMATION_WORD)
