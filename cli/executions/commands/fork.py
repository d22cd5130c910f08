"""Rerun an execution from a step or an event, as a new execution.

The fork reuses the results before STEP, or up to the event --at. Steps that ran in one task with STEP run again.

The fork has its own idempotency keys, so a write that it repeats may take effect twice. You must confirm such a fork,
or pass --yes. The original execution does not change.

For a step inside a loop, add the iteration: 'STEP[2]', or 'STEP[2][0]' in nested loops.

\b
Examples:
  thaiyyal-node executions fork ID charge --dry-run
  thaiyyal-node executions fork ID --at 12 --inputs '{"amount": 20}'
"""

from __future__ import annotations

from typing import Any

import click

from cli.common.options import json_option, node_option
from cli.common.read_options import why_option
from cli.executions.forks import ForkArguments, fork, fork_options

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@fork_options
@why_option
@node_option
@json_option
def command(execution_id: str, addresses: list[str], as_json: bool, **options: Any) -> None:
    fork(addresses, execution_id, ForkArguments(**options), as_json=as_json)
