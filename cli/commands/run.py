"""Run a workflow and show its result.

WORKFLOW is a file as the editor exports it, or YAML; `-` reads standard input.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cli import exits
from cli.files import read_workflow_file, tell_warnings
from cli.held import run_options
from cli.options import (
    Pairs,
    as_declared,
    as_registered,
    how_to_give,
    json_option,
    named,
    node_option,
    parse_files,
    parse_pairs,
    parse_text_pairs,
    proxies_of,
    workflow_files,
)
from cli.output import StepCount, print_json
from cli.progress import finish, follow, refusals_of
from cli.questions import ask
from cli.reasons import why_option
from thaiyyal.client import ApiError, Client, Execution, new_idempotency_key
from thaiyyal.files import File
from thaiyyal.names import Pin

if TYPE_CHECKING:
    from thaiyyal.trials import Verdict

SECTION = "Run workflows"
ORDER = 10


@click.command()
@click.argument("file", metavar="WORKFLOW.json", required=False, shell_complete=workflow_files)
@click.option(
    "--id",
    "workflow_id",
    metavar="ID",
    help="Run a registered workflow instead of a file: order, order@8, order@staging.",
)
@click.option(
    "--version", type=click.IntRange(1), help="Of the registered workflow; the live one by default."
)
@click.option(
    "--input",
    "-i",
    "pairs",
    metavar="NAME=VALUE|NAME=@FILE|@FILE",
    multiple=True,
    callback=parse_pairs,
    help="An input. JSON where it is JSON (3, true, [1]), else text. NAME=@FILE: what the file has; @@ for an at-sign. "
    "@FILE: an object of inputs.",
)
@click.option(
    "--file",
    "files",
    metavar="NAME=PATH",
    multiple=True,
    callback=parse_files,
    help="An input that is a file as it is: a picture, a PDF.",
)
@click.option("--tag", "tags", metavar="NAME=VALUE", multiple=True, callback=parse_text_pairs)
@click.option("--priority", type=click.IntRange(0, 9), help="9 is the most urgent.  [default: 5]")
@click.option("--key", metavar="TEXT", help="Idempotency key: the same key starts nothing twice.")
@click.option("--no-wait", is_flag=True, help="Print the execution's id and end at once.")
@click.option(
    "--samples",
    "sample_file",
    metavar="SAMPLE.json",
    shell_complete=workflow_files,
    help="A trial: steps with an effect take their results from this file, and nothing is sent. "
    "The exit status is 1 unless it ends as the file expects.",
)
@click.option("--local", is_flag=True, help="Run in this process, without a node; nothing is stored.")
@click.option(
    "--load", "modules", metavar="MODULE", multiple=True, help="With --local: step types of your own."
)
@click.option(
    "--allow-http/--no-allow-http",
    default=False,
    help="With --local: let http steps make requests, https too.",
)
@click.option(
    "--allow-localhost/--no-allow-localhost", default=False, help="With --local: loopback addresses."
)
@click.option("--http-proxy", metavar="URL", help="With --local: a proxy for http steps, or `environment`.")
@run_options
@why_option
@node_option
@json_option
def command(
    file: str | None,
    workflow_id: str | None,
    version: Pin,
    pairs: Pairs | None,
    files: dict[str, File],
    tags: dict[str, str] | None,
    priority: int | None,
    key: str | None,
    no_wait: bool,
    sample_file: str | None,
    local: bool,
    modules: tuple[str, ...],
    allow_http: bool,
    allow_localhost: bool,
    http_proxy: str | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    if (file is None) == (workflow_id is None):
        raise click.UsageError("give either a workflow file or --id of a registered workflow")
    if file is not None and file != "-" and "." not in file and not Path(file).exists():
        raise exits.Stop(f"there is no file {file}; if it is a registered workflow: --id {file}", exits.USAGE)
    if workflow_id is not None:
        workflow_id, version = named(workflow_id, version)
    if files:
        pairs = Pairs() if pairs is None else pairs
        twice = next((name for name in files if name in pairs), None)
        if twice is not None:
            raise click.UsageError(f"{twice!r} is given by --input and by --file")
        pairs.update(files)
    text: str | None = None
    inputs: dict[str, Any] | None = pairs
    if file is not None:
        source = read_workflow_file(file)
        tell_warnings(file, source)
        text, inputs = source.json, as_declared(pairs, source.value)
    if sample_file is not None:
        others = {"--tag": tags, "--priority": priority is not None, "--key": key, "--no-wait": no_wait}
        others |= {
            "--allow-http": allow_http,
            "--allow-localhost": allow_localhost,
            "--http-proxy": http_proxy,
        }
        if unfit := [name for name, given in others.items() if given]:
            raise click.UsageError(
                f"{unfit[0]} does not go with --samples: a trial sends nothing, and is waited for"
            )
        if modules and not local:
            raise click.UsageError("--load goes with --local; else with `start`")
        from cli.samples import finish_trial, read_sample_file, tried_here, with_inputs

        sample = with_inputs(read_sample_file(sample_file), inputs)
        if local and text is None:
            raise click.UsageError("--local runs a file")

        async def try_there(client: Client) -> Verdict:
            if workflow_id is None:
                return await client.trials.on_sample(text or "", sample)
            registered = await client.get_workflow(workflow_id, version=version)
            given = with_inputs(sample, as_declared(pairs, registered.payload))
            return await client.trials.on_sample(registered.payload or {}, given)

        finish_trial(
            tried_here(text, sample, modules) if local and text else ask(addresses, try_there),
            as_json=as_json,
        )
        return
    if local:
        if text is None or no_wait:
            raise click.UsageError("--local runs a file, and waits for its result")
        from cli.local import run_here

        execution = run_here(
            text,
            inputs=inputs,
            modules=modules,
            allow_http=allow_http,
            allow_localhost=allow_localhost,
            proxies=proxies_of(http_proxy),
        )
        finish(execution, None, as_json=as_json)
        return
    if modules or allow_http or allow_localhost or http_proxy:
        raise click.UsageError(
            "--load, --allow-http, --allow-localhost and --http-proxy go with --local; else with `start`"
        )

    count = StepCount()
    refusals: list[str] = []

    async def work(client: Client) -> Execution:
        given = inputs if workflow_id is None else await as_registered(client, workflow_id, version, pairs)
        try:
            execution = await client.start(
                text,
                workflow_id=workflow_id,
                version=version,
                inputs=given,
                tags=tags,
                priority=priority,
                idempotency_key=key or new_idempotency_key(),
            )
        except ApiError as refusal:
            if refusal.code == "inputs_invalid" and refusal.problems:
                refusal.what_to_do = how_to_give((str(problem["path"]) for problem in refusal.problems), text)
            raise
        if no_wait:
            return execution
        execution = await follow(client, execution, count, as_json=as_json, lines=False)
        if not as_json:
            refusals.extend(await refusals_of(client, execution))
        return execution

    execution = ask(addresses, work)
    if no_wait:
        if as_json:
            print_json(execution.raw)
        else:
            click.echo(execution.id)
        return
    finish(execution, count, as_json=as_json, refusals=refusals)
