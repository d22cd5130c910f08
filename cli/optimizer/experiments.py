"""The commands `workflows optimizations try` and `workflows optimizations auto`."""

from __future__ import annotations

import asyncio
import re
import shlex
from typing import Any, Final

import click

from cli.analytics.formatting import minute_text, print_line, seconds_text
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.options import json_option, node_option
from cli.optimizer import output
from cli.optimizer.common import NUMBER, call_optimizer, command_line, workflow_argument
from cli.ui.output import note, print_json
from cli.ui.text import one_line
from cli.workflows.releases import by_option, every_option, min_option, read_shares, reason_option
from thaiyyal.api.analytics.queries import JsonObject
from thaiyyal.client import Client

_POLL_INTERVAL_S: Final = 1.0


@click.command("try")
@workflow_argument
@click.argument("numbers", metavar="NUMBER...", type=NUMBER, nargs=-1, required=True)
@click.option(
    "--steps",
    metavar="SHARES",
    default="5%,25%,100%",
    show_default=True,
    callback=read_shares,
    help="Percentages of new executions, one for each stage.",
)
@every_option
@min_option
@by_option
@click.option("--dry-run", is_flag=True, help="Only show how long it would take.")
@click.option(
    "--follow", is_flag=True, help="Wait for the end. The exit status is 1 unless all were adopted."
)
@reason_option
@change_request_options
@node_option
@json_option
def try_command(
    workflow: str,
    numbers: tuple[int, ...],
    dry_run: bool,
    follow: bool,
    reason: str,
    addresses: list[str],
    as_json: bool,
    **terms: Any,
) -> None:
    """Try suggestions in a canary release.

    The command first prints how long that will take. Both versions are compared over the same period. The release is
    rolled back if it does not improve as predicted, or if there is no verdict after 14 days. Suggestions that change
    the same step are tried one after the other.

    \b
    Example:
      thaiyyal-node workflows optimizations try order 1 2 --follow
    """
    if dry_run and follow:
        raise click.UsageError("--follow cannot be used with --dry-run")
    plan = call_optimizer(addresses, lambda client: client.optimizer.plan(workflow, numbers, **terms))
    if dry_run and as_json:
        print_json(plan)
        return
    for line in _plan_lines(plan):
        if as_json:
            note(one_line(line))
        else:
            output.print_labeled("warning: " * line.startswith("warning: "), line.removeprefix("warning: "))
    if dry_run:
        return
    started = call_optimizer(
        addresses, lambda client: client.optimizer.start_experiment(workflow, numbers, reason=reason, **terms)
    )
    if follow:
        _print_end(
            call_optimizer(addresses, lambda client: _follow(client, workflow, numbers)),
            numbers,
            as_json=as_json,
        )
    elif as_json:
        print_json(started)
    else:
        if started["trying"] is not None:
            print_line("")
            output.print_experiment(started["trying"])
        note(f"to follow it: {command_line('list', workflow)}")
        note(f"to stop it:   thaiyyal-node workflows rollback {shlex.quote(workflow)}")


def _plan_lines(plan: JsonObject) -> list[str]:
    rounds = ", then ".join(
        [output.numbers_text(each) + " together" * (len(each) > 1) for each in plan["rounds"]]
    )
    steps = ", ".join([f"{step:g}" for step in plan["steps"]])
    return [
        f"to be tried: {rounds}",
        f"on {steps} % of the starts of {plan['id']}, each step for {seconds_text(plan['every_s'])} or more",
        plan["text"],
        *(f"warning: {each}" for each in plan["warnings"]),
    ]


async def _follow(client: Client, workflow: str, numbers: tuple[int, ...]) -> JsonObject:
    """Print the progress until none of the suggestions is running or queued, and return the last response."""
    last_stage, last_wait = None, ""
    while True:
        found = await client.optimizer.suggestions(workflow)
        experiment = found["trying"]
        if experiment is None or {*numbers}.isdisjoint([*experiment["numbers"], *experiment["waiting"]]):
            return found
        if experiment["to_version"] and last_stage != (
            last_stage := (experiment["to_version"], experiment["share"])
        ):
            move = f"{experiment['from_version']} → {experiment['to_version']} for {experiment['share']:g} %"
            note(f"trying {output.numbers_text(experiment['numbers'])}  {move}")
        if last_wait != (last_wait := re.sub(r"[0-9]+", "", experiment["waits_for"].partition(":")[0])):
            note(one_line(f"  waits for {experiment['waits_for']}"))
        await asyncio.sleep(_POLL_INTERVAL_S)


def _print_end(found: JsonObject, numbers: tuple[int, ...], *, as_json: bool) -> None:
    outcomes = {each["number"]: each for each in reversed(found["outcomes"]) if each["number"] in numbers}
    if as_json:
        print_json(found)
    else:
        print_line("")
        for number in sorted(outcomes):
            output.print_outcome(outcomes[number])
        print_line(f"{found['id']}@live: version {found['version']}")
    if not_adopted := sorted(
        {number for number in numbers if outcomes.get(number, {}).get("outcome") != "kept"}
    ):
        raise exits.Stop(
            f"{output.numbers_text(not_adopted)} {'was' if len(not_adopted) == 1 else 'were'} not adopted",
            exits.NOT_OK,
        )


@click.command("auto")
@workflow_argument
@click.argument("switch", metavar="[on|off]", type=click.Choice(["on", "off"]), required=False)
@change_request_options
@node_option
@json_option
def auto_command(workflow: str, switch: str | None, addresses: list[str], as_json: bool) -> None:
    """Turn automatic optimization on or off, or show its status.

    It tries suggestions that cannot change a result: retries, timeouts, hedging, sizes, placement and concurrency. It
    skips steps whose failure is caught, and anything that could affect a write. It acts with your permissions, and is
    not available for a workflow that is applied from a folder.

    \b
    Example:
      thaiyyal-node workflows optimizations auto order on
    """
    found = call_optimizer(
        addresses,
        lambda client: (
            client.optimizer.suggestions(workflow)
            if switch is None
            else client.optimizer.set_auto(workflow, switch == "on")
        ),
    )
    if as_json:
        print_json(found)
        return
    auto = found["auto"]
    output.print_labeled("", f"{workflow}: {output.auto_text(auto)}")
    if auto["until"]:
        output.print_labeled("  ", f"until {minute_text(auto['until'])} UTC, when that login expires")
    if not auto["on"] and auto["refused"] and auto["refused"] != auto["ended"]:
        output.print_labeled("  ", f"it cannot be switched on: {auto['refused']}")
    for each in found["suggestions"] if auto["on"] else ():
        label, why = f"  {each['number']}  ", each["needs_person"]
        output.print_labeled(label, each["title"])
        output.print_labeled(" " * len(label), f"needs a person: {why}" if why else "auto will try it")
    if switch == "off" and found["trying"] is not None:
        note(
            f"the running experiment continues; stop it with: thaiyyal-node workflows rollback {shlex.quote(workflow)}"
        )


COMMANDS: Final = (try_command, auto_command)
