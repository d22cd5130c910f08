"""The `cost sizes` command."""

from __future__ import annotations

import math
from typing import Final

import click

from cli.analytics.common import print_freshness, warn_of_gaps
from cli.analytics.formatting import NO_VALUE, print_columns, print_line, share_text
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json
from cli.ui.text import count_text
from node.language.policies.resources import CPU, MEMORY, MEMORY_MAX, cpu_text, memory_text, parse_memory
from thaiyyal.api.analytics.queries import JsonObject
from thaiyyal.client import ApiError

_VERDICTS: Final = {
    "keep": "fits",
    "change": "change it",
    "add": "add resources",
    "slot": "a slot is enough",
    "too_few": "too few attempts",
    "not_measured": "not measured",
}
_WHICH_WORKFLOWS: Final = (
    "Give an id of `thaiyyal-node workflows list`, without a version. For a workflow of another tenant: "
    "THAIYYAL_TENANT=NAME thaiyyal-node cost sizes WORKFLOW"
)


@click.command("sizes")
@click.argument("workflow", required=False)
@click.option(
    "--nodes",
    "only_nodes",
    is_flag=True,
    help="Show only the advice for nodes. This needs a cluster-wide role.",
)
@node_option
@json_option
def sizes_command(workflow: str | None, only_nodes: bool, addresses: list[str], as_json: bool) -> None:
    """Recommend CPU and memory for steps, and the number of nodes.

    A step's recommendation is the 99th percentile of its usage over 14 days, plus 15%. It requires at least 100
    attempts. The command changes nothing.

    With WORKFLOW, every step is explained. Without it, only the steps that should change are explained, followed by the
    nodes. --json then prints only the steps.

    The steps are those of your tenant. If you have a role for all tenants, set THAIYYAL_TENANT to select another.

    \b
    Example:
      thaiyyal-node cost sizes order
    """
    if only_nodes and workflow is not None:
        raise click.UsageError("give either WORKFLOW or --nodes, not both")
    try:
        found = call_node(
            addresses, lambda client: client.cost.node_sizes() if only_nodes else client.cost.sizes(workflow)
        )
    except ApiError as error:
        if error.code == "not_found":
            error.what_to_do = _WHICH_WORKFLOWS
        raise
    if as_json:
        print_json(found)
    elif only_nodes:
        print_nodes(found)
    else:
        print_steps(found, explains_all=workflow is not None)
        if workflow is None:
            _add_nodes(addresses)
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def _add_nodes(addresses: list[str]) -> None:
    try:
        found = call_node(addresses, lambda client: client.cost.node_sizes())
    except ApiError as error:
        if error.status != 403:
            raise
        note("the recommended number of nodes is shown only to cluster-wide roles")
        return
    print_line("")
    print_nodes(found)
    warn_of_gaps(found["gaps"])


def print_steps(found: JsonObject, *, explains_all: bool) -> None:
    """Print a table of steps, followed by the reasons and the policy lines to paste."""
    steps = found["steps"]
    if not steps:
        note(
            "no registered workflow has a step that runs"
            if not explains_all
            else "all of its steps only wait"
        )
        return
    rows = [
        (
            s["workflow"],
            s["step"],
            _requested_text(s["asks"]),
            _usage_text(s),
            f"{s['attempts']:,}",
            _verdict(s),
        )
        for s in steps
    ]
    headings = ("WORKFLOW", "STEP", "REQUESTS", "99 % NEED", "ATTEMPTS", "ADVICE")
    print_columns(headings, rows, left=(0, 1, 2, 3, 5), drops=("ATTEMPTS", *headings[:explains_all]))
    for step in steps:
        is_to_change = step["verdict"] in ("change", "add")
        if is_to_change or explains_all:
            print_line("")
            print_line(f"{step['workflow']}@{step['version']}, {step['step']}: {_verdict(step)}", "bold")
            for sentence in step["why"]:
                print_line(f"  {sentence}")
            if is_to_change:
                print_line(f"  {step['line']}")
            elif step["verdict"] == "slot" and step["line"]:
                print_line(f"  to give it a dedicated runner anyway: {step['line']}")
    if found["left_out"]:
        note(f"{count_text(found['left_out'], 'more step')} are left out; those with `resources` come first")


def _verdict(step: JsonObject) -> str:
    if step["attempts_lacking"]:
        return f"needs {count_text(step['attempts_lacking'], 'more attempt')}"
    return _VERDICTS.get(step["verdict"], str(step["verdict"]))


def _requested_text(resources: JsonObject | None) -> str:
    if resources is None:
        return "a slot"
    others = [f"{count} {name}" for name, count in resources.items() if name not in (CPU, MEMORY, MEMORY_MAX)]
    return ", ".join([f"{resources[CPU]} cpu", memory_text(parse_memory(resources[MEMORY])), *others])


def _usage_text(step: JsonObject) -> str:
    cpu, memory = step["cpu"], step["memory_bytes"]
    if cpu is None or memory is None:
        return NO_VALUE
    sign = "> " if memory["is_more"] else "≤ " if step["asks"] is None else ""
    size = (
        sign + memory_text(memory["p99"])
        if memory["p99"]
        else "more memory"
        if memory["is_more"]
        else NO_VALUE
    )
    return f"{'> ' * cpu['is_more']}{cpu_text(10 * max(math.ceil(100 * cpu['p99']), 1))} cpu, {size}"


def print_nodes(found: JsonObject) -> None:
    """Print a summary and its reasons for each node class."""
    for index, kind in enumerate(found["kinds"]):
        if index:
            print_line("")
        name = f"class {kind['kind']}: " if kind["kind"] else "without a class: " * (len(found["kinds"]) > 1)
        print_line(
            f"{name}{count_text(kind['nodes'], 'node')}, {share_text(kind['busy'])} busy; {_recommendation_text(kind)}",
            "bold",
        )
        for sentence in kind["why"]:
            print_line(f"  {sentence}")


def _recommendation_text(kind: JsonObject) -> str:
    if kind["would_do"] is None:
        return "no advice"
    if kind["would_do"] == kind["nodes"]:
        return "none to spare"
    return (
        f"{kind['would_do']} would be enough for the same waiting time"
        if kind["would_do"]
        else "none is needed"
    )


COMMANDS: Final = (sizes_command,)
