"""Test a change against recorded executions, without side effects.

Steps that only compute run locally, with the current definition and code and no network. Steps that read, write or wait
get their recorded results, as long as their requests are unchanged. A bundle from `debug inspect --export` needs no
node.

The exit status is 1 if anything differs, a replay fails, or there is no execution to test the change on.

Each execution is downloaded as a debug bundle with all its values, which needs the permission to export one, and is
audited. Executions without a recording are skipped. After a timeout, an invalid bundle or a missing permission, an
execution is reported as "not replayed", and the command continues.

The definition in --with also applies wherever that workflow ran as a sub-workflow.

--json streams {"executions": […], "summary": {…}}, with one line for each execution. An execution has `outcome`, and
`differences` with `step`, `path`, `kind` and `fields`. The summary has `ok`, `complete`, `outcomes`, `isolation`, and
`left_out` with the counts `unfinished` and `test_runs`.

\b
Examples:
  thaiyyal-node debug replay --workflow order --last 1000 --with order.json
  thaiyyal-node debug replay tests/*.tnx --with order.json --load mysteps
"""

from __future__ import annotations

from typing import Any, get_args

import click

from cli.common.approval_options import change_request_options
from cli.common.options import DurationParam, complete_file_path, json_option, node_option, parse_pairs
from cli.common.read_options import why_option
from cli.common.time_options import before_option, since_option
from cli.debugging.bundle_files import identity_option
from cli.debugging.replay.batch import replay_all
from cli.debugging.replay.options import DEFAULT_LAST, ReplayOptions
from node.features.debugging.replay.runners.limits import replay_s_max
from thaiyyal.client import Status

PARENT = "debug"


@click.command()
@click.argument("targets", metavar="[ID|FILE.tnx]...", nargs=-1, shell_complete=complete_file_path)
@click.option(
    "--with",
    "definition",
    metavar="WORKFLOW.json",
    shell_complete=complete_file_path,
    help="The changed workflow, as JSON or YAML.  [default: each execution's own definition]",
)
@click.option(
    "--child",
    "children",
    metavar="[ID=]WORKFLOW.json",
    multiple=True,
    help="A changed child workflow. May be repeated.",
)
@click.option(
    "--load", "modules", metavar="MODULE", multiple=True, help="A Python module that defines your step types."
)
@click.option(
    "--mock",
    "answers",
    metavar="STEP=VALUE|STEP=@FILE",
    multiple=True,
    callback=parse_pairs,
    help="The result of a step whose request is new or changed. For one iteration: 'risk[2]=VALUE'.",
)
@click.option(
    "--workflow",
    metavar="ID",
    help="Replay executions of this workflow, such as order or order@4.  [default: the one in --with]",
)
@click.option(
    "--last",
    metavar="N",
    type=click.IntRange(1),
    help=f"Replay the newest N finished executions.  [default: {DEFAULT_LAST}]",
)
@click.option(
    "--status",
    metavar="STATUS",
    type=click.Choice(get_args(Status)),
    help="Only executions with this status.",
)
@click.option("--tag", metavar="NAME=VALUE", help="Only executions with this tag.")
@since_option
@before_option
@click.option("--unfinished", is_flag=True, help="Include unfinished executions, up to their current state.")
@click.option("--test-runs", "trials", is_flag=True, help="Include test runs.")
@click.option(
    "--jobs",
    metavar="N",
    type=click.IntRange(1, 1024),
    help="Use at most N processes.  [default: one per core]",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DurationParam(days_max=1),
    default=f"{replay_s_max:g}s",
    show_default=True,
    help="The time limit for replaying one execution.",
)
@click.option("--logs", is_flag=True, help="Show what Python steps print and log.")
@identity_option
@why_option
@change_request_options
@node_option
@json_option
@click.pass_context
def command(context: click.Context, /, addresses: list[str], as_json: bool, **given: Any) -> None:
    context.exit(replay_all(ReplayOptions(**given), addresses, as_json=as_json))
