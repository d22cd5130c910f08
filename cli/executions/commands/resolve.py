"""State whether an in-doubt write took effect.

Check in the external system first: `thaiyyal-node why ID` shows the write's idempotency key. A write that took effect
is not sent again, and --value becomes its result. A failed execution continues when its last in-doubt write is resolved
in this way. After --no-effect, send the write with `executions retry`.

\b
Examples:
  thaiyyal-node executions resolve ID charge --took-effect --value '{"id": 7}'
  thaiyyal-node executions resolve ID charge --path 2 --no-effect
"""

from __future__ import annotations

import click

from cli.common.approval_options import change_request_options
from cli.common.files import json_value
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.executions.batch_changes import by_option, reason_option, show_changed
from cli.executions.forks import iteration_option
from cli.ui.hints import with_node
from cli.ui.output import note

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("step")
@click.option("--took-effect", is_flag=True, help="The write took effect.")
@click.option("--no-effect", is_flag=True, help="The write did not take effect.")
@click.option(
    "--value", metavar="JSON|@FILE", help="Result of the write, for the next steps and its compensation."
)
@iteration_option("Loop iteration, or the number of a function's call.")
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def command(
    execution_id: str,
    step: str,
    took_effect: bool,
    no_effect: bool,
    value: str | None,
    path: tuple[int, ...] | None,
    reason: str,
    by: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    if took_effect == no_effect:
        raise click.UsageError("give either --took-effect or --no-effect")
    if no_effect and value is not None:
        raise click.UsageError("a write that took no effect has no result; remove --value")
    result = {} if value is None else {"result": json_value(value, "--value")}
    execution = call_node(
        addresses,
        lambda client: client.resolve(
            execution_id, step, took_effect=took_effect, path=path or (), reason=reason, by=by, **result
        ),
    )
    show_changed([(execution.id, execution)], as_json=as_json)
    if execution.status == "failed":
        note(
            f"the finding is stored; `{with_node(f'thaiyyal-node why {execution.id}')}` says how to continue"
        )
