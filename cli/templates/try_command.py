"""The `templates test` command."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.templates.answers import parameter_option, parameters_in, read_answers
from cli.templates.browse import fetch_template, full_name, short_name, template_argument
from cli.ui.output import note, print_json
from cli.ui.text import one_line, value_text
from thaiyyal.api.templates.calls import JsonObject
from thaiyyal.client import ApiError


@click.command("test")
@template_argument
@click.option(
    "--sample", "samples", metavar="NAME", multiple=True, help="Run only this sample. May be repeated."
)
@parameter_option
@click.option("--steps", is_flag=True, help="Show the result of each step.")
@change_request_options
@node_option
@json_option
def try_command(
    name: str,
    samples: tuple[str, ...],
    typed: dict[str, str],
    steps: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Run a template on its samples, without sending anything.

    No connections or integrations are needed. Exits with status 1 if a result differs from what a sample expects.

    \b
    Example:
      thaiyyal-node templates test order --steps
    """
    template = fetch_template(addresses, name)
    answers = read_answers(parameters_in(template), typed)
    if not template["samples"]:
        raise exits.Stop(f"{short_name(template)} has no samples to test with", exits.NOT_OK)
    outcomes = [
        run_template_sample(addresses, template, each, answers) for each in samples or template["samples"]
    ]
    if as_json:
        print_json({"trials": outcomes})
    else:
        for outcome in outcomes:
            for line in outcome_lines(outcome, steps=steps):
                click.echo(one_line(line))
        if template["withdrawn"]:
            note(one_line(f"the template is withdrawn: {template['withdrawn']}"))
        else:
            note(f"nothing was sent. Use it: thaiyyal-node templates use {short_name(template)}")
    if not all(each["passed"] for each in outcomes):
        if answers and not as_json:
            note("samples expect the template's default values, so your parameters may change a result")
        raise SystemExit(exits.NOT_OK)


def run_template_sample(
    addresses: list[str],
    template: JsonObject,
    sample: str,
    answers: Mapping[str, Any],
    *,
    asks_others: bool = True,
) -> JsonObject:
    """Run the template on one sample, wait for the run to end, and return its verdict."""
    name = full_name(template)
    try:
        return call_node(
            addresses,
            lambda client: client.templates.test(
                name, sample=sample, parameters=answers, request_approval=asks_others
            ),
        )
    except ApiError as refusal:
        if refusal.code == "unsigned":
            refusal.what_to_do = (
                f"Test it locally: save workflow.json and a sample with `thaiyyal-node templates show {name} "
                "--file NAME`, then run `thaiyyal-node run workflow.json --local --samples FILE`."
            )
        raise


def outcome_lines(outcome: JsonObject, *, steps: bool = False) -> Iterator[str]:
    """Yield a human-readable summary of a verdict."""
    error = outcome["error"]
    ending = (
        f"fails with {error['code']}" if error else f"gives {value_text(outcome['final_output'], width=200)}"
    )
    yield f"sample {outcome['sample']}: {'passed' if outcome['passed'] else 'differs'}, {ending}"
    for run in outcome["steps"] if steps else ():
        value = f"failed: {run['error']['message']}" if run["error"] else value_text(run["value"])
        path = "".join(f"[{each}]" for each in run["path"])
        yield f"  {run['id']}{path}{' (from the sample)' * run['sampled']}: {value}"
    yield from (f"  {each['place']}: {each['message']}" for each in outcome["differences"][:10])
