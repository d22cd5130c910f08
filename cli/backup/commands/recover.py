"""Recover a cluster that has permanently lost most of its voters.

This turns the data directory of a surviving voter into a single-node cluster. Writes that only the lost voters
acknowledged are lost, so run it on the voter with the newest data. The command first shows what that voter has, and
changes nothing until you confirm.

\b
Example:
  thaiyyal-node cluster recover --single --data-dir thaiyyal-data
"""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import Final

import click

from cli.backup.output import run_or_exit
from cli.common import exits
from cli.common.options import json_option, yes_option
from cli.ui.output import note, print_json

PARENT = "cluster"

# The user must type this before the old cluster's log is abandoned.
_CONFIRMATION_WORD: Final = "recover"


@click.command()
@click.option("--single", is_flag=True, required=True, help="Make this node the only member of the cluster.")
@click.option(
    "--data-dir", required=True, type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Data directory of a stopped voter.",
)  # fmt: skip
@click.option(
    "--keep-tokens",
    is_flag=True,
    help="Keep API tokens and temporary grants active, instead of suspending them.",
)
@yes_option
@json_option
def command(single: bool, data_dir: Path, keep_tokens: bool, yes: bool, as_json: bool) -> None:
    from node.features.backup.recovery import inspect_voter, recover_single

    report = run_or_exit(lambda: inspect_voter(data_dir, keep_tokens=keep_tokens))
    click.echo(report.text(), err=as_json)
    if not yes:
        note("")
        note("Continue only if the other voters are permanently lost. If you can start one, do that instead.")
        if not os.isatty(0):
            raise click.UsageError("There is no terminal to prompt on; add --yes to confirm.")
        if (
            click.prompt(f"Type {_CONFIRMATION_WORD} to continue", err=True, default="", show_default=False)
            != _CONFIRMATION_WORD
        ):
            raise exits.Stop("nothing was changed", exits.NOT_OK)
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
