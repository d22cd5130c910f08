"""The `access egress-log` command, which shows what steps have accessed, and the step part of `access rules plan`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

import click

from cli.approvals.change_request_output import local_time_text
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.time_options import period_option, to_unix_time
from cli.ui.output import note, print_json, print_table
from cli.ui.text import age_text, one_line
from node.language.request_times import duration_s


def _seconds_ago(context: click.Context, parameter: click.Parameter, text: str) -> float:
    """Parse `--since` as an age in seconds. A number is always seconds here, even if it has eight digits."""
    try:
        seconds = duration_s(text)
    except ValueError:
        seconds = round(time.time() - (to_unix_time(context, parameter, text) or 0))
    if not 1 <= seconds <= 366 * 86400:
        raise click.BadParameter("must be between one second and 366 days ago")
    return seconds


@click.command()
@click.argument("workflow", required=False)
@period_option("--since", "since", _seconds_ago, default="30d", show_default=True)
@click.option("--by-step", is_flag=True, help="Write connection rules per step, not per workflow.")
@node_option
@json_option
def reach(workflow: str | None, since: float, by_step: bool, addresses: list[str], as_json: bool) -> None:
    """Print what steps have accessed, as rules that you can copy.

    Denied access appears as comments.

    \b
    Example:
      thaiyyal-node access egress-log refund --since 7d >> shop.cedar
      thaiyyal-node access rules plan shop.cedar
    """
    found = call_node(
        addresses, lambda client: client.access.egress_log(workflow, since_s=since, by_step=by_step)
    )
    if as_json:
        print_json(dict(found))
        return
    when = local_time_text(found["since"])
    if not found["uses"]:
        whose = "no step" if workflow is None else f"no step of workflow {one_line(workflow)}"
        note(f"{whose} has used a host, secret, workload identity or folder since {when}")
        return
    click.echo(found["text"], nl=False)
    unseen = (
        ""
        if found["behind_walls"]
        else "; without the sandbox, file writes and connections from C libraries are not recorded"
    )
    note(f"access recorded since {when}{unseen}. Test the rules with: thaiyyal-node access rules plan FILE")


def print_plan(plan: Mapping[str, Any]) -> None:
    """Print how the rules would affect steps, if at all."""
    if plan["changes"]:
        print_table(
            ("STEP", "ACTION", "RESOURCE", "WAS", "WOULD BE", "BY RULE", "TIMES", "LAST"),
            [
                (
                    one_line(f"{each['workflow']}/{each['step'] or '…'}"),
                    each["action"],
                    one_line(each["thing"] or "…"),
                    *(("denied", "allowed") if each["after"] == "yes" else ("allowed", "denied")),
                    one_line(", ".join(each["rules"])),
                    each["count"],
                    age_text(each["last_at"]),
                )
                for each in plan["changes"]
            ],
            drops=("LAST", "TIMES"),
        )
    if cut := sum(each["after"] == "no" for each in plan["changes"]):
        note(
            f"steps would lose access to {cut} of the resources that they have used; "
            "print rules for them with: thaiyyal-node access egress-log"
        )
    if plan["unjudged"]:
        note(
            f"not evaluated: {plan['unjudged']} whose resource names are not stored; "
            "list them with: thaiyyal-node access egress-log"
        )
    if words := _sandbox_text(plan["behind_walls"], plan["nodes_with_walls"]):
        note(words)


def _sandbox_text(sandboxed: Mapping[str, bool], nodes: int) -> str:
    if not sandboxed["after"]:
        lifted = "no `connect` rule would remain, so Python steps could reach any host that their machine can"
        return lifted if sandboxed["before"] else ""
    none = "no node supports the sandbox, so they would wait; see what is missing with: thaiyyal-node doctor"
    if sandboxed["before"]:
        return "" if nodes else f"the tenant's Python steps stay in the sandbox; {none}"
    some = "1 node supports it" if nodes == 1 else f"{nodes} nodes support it"
    return f"the first `connect` rule sandboxes all of the tenant's Python steps; {some if nodes else none}"
