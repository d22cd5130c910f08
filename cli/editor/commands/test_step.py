"""Test one step of a workflow, using pinned or past values.

Values come from --input, from `_samples` in the file, and from --execution. A step that writes runs only if you name it
with --send. Otherwise its pinned result is used, if it has one.

\b
Example:
  thaiyyal-node workflows test-step order.json total -i quantity=3
"""

from __future__ import annotations

import shlex

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import read_workflow_file
from cli.common.node_calls import call_node
from cli.common.options import (
    InputPairs,
    apply_declared_types,
    complete_file_path,
    json_option,
    node_option,
    parse_pairs,
)
from cli.common.read_options import why_option
from cli.executions.progress import exit_unless_completed, follow
from cli.ui.execution_output import StepCount
from cli.ui.output import note, print_json
from thaiyyal.api.editor.test_runs import TestRun
from thaiyyal.client import ApiError, Client

PARENT = "workflows"


@click.command()
@click.argument("file", metavar="WORKFLOW.json", shell_complete=complete_file_path)
@click.argument("step")
@click.option(
    "--execution",
    "executions",
    metavar="ID",
    multiple=True,
    help="Take values from this execution. If repeated, the first that has a value is used.",
)
@click.option(
    "--input",
    "-i",
    "pairs",
    metavar="NAME=VALUE|NAME=@FILE|@FILE",
    multiple=True,
    callback=parse_pairs,
    help="An input, as for `run`. It overrides a pinned input.",
)
@click.option(
    "--item",
    type=click.IntRange(0),
    metavar="N",
    multiple=True,
    help="Index of the loop item, from 0. Repeat it for nested loops, outermost first.",
)
@click.option("--up-to", is_flag=True, help="Also run the upstream steps, except those with a pinned result.")
@click.option("--send", metavar="STEP", multiple=True, help="Allow this step to perform its real write.")
@click.option(
    "--draft-of",
    metavar="ID",
    help="Use the permissions of this workflow. You must be allowed to register it.",
)
@change_request_options
@why_option
@node_option
@json_option
def command(
    file: str,
    step: str,
    executions: tuple[str, ...],
    pairs: InputPairs | None,
    item: tuple[int, ...],
    up_to: bool,
    send: tuple[str, ...],
    draft_of: str | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    source = read_workflow_file(file)
    inputs = apply_declared_types(pairs, source.value)

    async def work(client: Client) -> TestRun:
        try:
            started = await client.test_runs.start(
                source.json,
                step,
                up_to=up_to,
                send=send,
                execution=executions,
                item=item,
                inputs=inputs,
                draft_of=draft_of,
            )
        except ApiError as refusal:
            refusal.what_to_do = _advice(refusal, up_to=up_to) or refusal.what_to_do
            raise
        await follow(client, started, StepCount(), as_json=True, lines=False)
        return await client.test_runs.get(started.id)

    test_run = call_node(addresses, work)
    if as_json:
        print_json(test_run.raw)
    elif step in test_run.results:
        print_json(test_run.results[step])
    if test_run.error is not None:
        note(
            f"{test_run.error.get('place') or test_run.error['node'] or 'the test run'} failed: "
            f"{test_run.error['message']}"
        )
    elif test_run.status != "completed":
        note(f"the test run was {test_run.status}")
    elif step not in test_run.results:
        raise exits.Stop(
            f"{step} was not reached with these values; without --up-to it runs anyway", exits.NOT_OK
        )
    elif step in test_run.given:
        note(f"this is the pinned result; to really run the step, add --send {shlex.quote(step)}")
    exit_unless_completed(test_run.status)


def _advice(refusal: ApiError, *, up_to: bool) -> str:
    if refusal.code == "would_write":
        options = " ".join(f"--send {shlex.quote(str(problem['path']))}" for problem in refusal.problems)
        return f"Nothing has run. Allow it with {options}, or pin a result under `_samples.results`."
    if refusal.code == "values_missing":
        further = "" if up_to else ", or run the upstream steps with --up-to"
        return f"Pin them under `_samples`, or give them with --input or --execution ID{further}."
    return ""
