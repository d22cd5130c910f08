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
from cli.ui.output import age_text, note, one_line, print_json, print_table
from thaiyyal.client import ApiError, Client


@click.command()
@click.argument("workflow", required=False)
@period_option("--since", "since", to_unix_time, default="30d", show_default=True)
@click.option("--by-step", is_flag=True, help="Permit connections to each step, not to its workflow.")
@node_option
@json_option
def reach(workflow: str | None, since: float, by_step: bool, addresses: list[str], as_json: bool) -> None:
    """Print what steps have accessed, as rules that you can copy.

    Denied access appears as comments.

    \b
      thaiyyal-node access egress-log refund --since 7d >> shop.cedar
      thaiyyal-node access rules plan shop.cedar
    """
    since_s = round(time.time() - since)
    if not 1 <= since_s <= 366 * 86400:
        raise click.BadParameter("it must be from one second to 366 days ago", param_hint="--since")
    found = call_node(
        addresses, lambda client: client.access.egress_log(workflow, since_s=since_s, by_step=by_step)
    )
    if as_json:
        print_json(dict(found))
        return
    when = local_time_text(found["since"])
    if not found["uses"]:
        whose = "no step" if workflow is None else f"no step of a workflow {one_line(workflow)}"
        note(f"{whose} has used a host, secret, name or folder since {when}")
        return
    click.echo(found["text"], nl=False)
    unseen = (
        ""
        if found["behind_walls"]
        else "; without walls, writes and what C libraries connect to are not seen"
    )
    note(f"used since {when}{unseen}. Try the rules with: thaiyyal-node access rules plan FILE")


async def fetch_step_plan(client: Client, text: str, days: float) -> Mapping[str, Any] | None:
    """Return how the rules would affect steps, or None if the cluster is too old to evaluate that."""
    try:
        return await client.access.plan_egress(text, days=days)
    except ApiError as error:
        if error.status in (404, 409):
            return None
        raise


def print_plan(plan: Mapping[str, Any]) -> None:
    """Print how the rules would affect steps, if at all."""
    if plan["changes"]:
        print_table(
            ("STEP", "DID", "TO", "WAS", "WOULD BE", "BY RULE", "TIMES", "LAST"),
            [
                (
                    one_line(f"{each['workflow']}/{each['step'] or '…'}"),
                    each["action"],
                    one_line(each["thing"] or "…"),
                    *(("refused", "allowed") if each["after"] == "yes" else ("allowed", "refused")),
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
            f"steps would lose {cut} of the things that they have used; rules for them: thaiyyal-node access egress-log"
        )
    if plan["unjudged"]:
        note(
            f"not judged: {plan['unjudged']} whose names are not kept; they are shown by: thaiyyal-node access egress-log"
        )
    if words := _sandbox_text(plan["behind_walls"], plan["nodes_with_walls"]):
        note(words)


def _sandbox_text(sandboxed: Mapping[str, bool], nodes: int) -> str:
    if not sandboxed["after"]:
        lifted = "no `connect` rule would be left: Python steps would reach all that their machine does"
        return lifted if sandboxed["before"] else ""
    none = "no node has walls, so they would wait; what is missing is told by: thaiyyal-node doctor"
    if sandboxed["before"]:
        return "" if nodes else f"the tenant's Python steps stay behind walls; {none}"
    some = "1 node has them" if nodes == 1 else f"{nodes} nodes have them"
    return (
        f"a first `connect` rule puts all Python steps of the tenant behind walls; {some if nodes else none}"
    )
