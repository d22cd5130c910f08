"""Skip a waiting or failed step, and supply its result.

The step does not run. A failed execution then continues as in `executions retry`. For an in-doubt write, use
`executions resolve`.

\b
Example:
  thaiyyal-node executions skip ID notify --path 2 --value '{"sent": false}'
"""

from __future__ import annotations

import click

from cli.common.approval_options import change_request_options
from cli.common.consent import resend_unknown_option
from cli.common.files import json_value
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.executions.batch_changes import (
    by_option,
    reason_option,
    repeat_writes_option,
    show_changed,
    with_retry_consent,
)
from thaiyyal.client import Execution

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("step")
@click.option("--value", metavar="JSON|@FILE", default="null", help="Value to use as the step's result.")
@click.option("--path", metavar="0,2", default="", help="Loop iteration, or the number of a function's call.")
@resend_unknown_option
@repeat_writes_option
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def command(
    execution_id: str,
    step: str,
    value: str,
    path: str,
    resend_unknown: bool,
    repeat_writes: bool,
    reason: str,
    by: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    result = json_value(value, "--value")
    try:
        indexes = [int(part) for part in path.split(",") if part]
    except ValueError:
        raise click.BadParameter(f"{path!r} is not a list of numbers", param_hint="--path") from None

    def send(**given: bool) -> Execution:
        return call_node(
            addresses,
            lambda client: client.skip(
                execution_id, step, result, path=indexes, reason=reason, by=by, **given
            ),
        )

    execution = with_retry_consent(send, resend_unknown=resend_unknown, repeat_writes=repeat_writes)
    show_changed([(execution.id, execution)], as_json=as_json)
