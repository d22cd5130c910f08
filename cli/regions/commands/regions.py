"""Show regions and their fault tolerance, or drain or drill one.

NODES and VOTERS show live/total if some are down. The columns on the right are round-trip times.
"""

from __future__ import annotations

import asyncio
import sys
import time
from dataclasses import replace
from typing import Final

import click
from rich.text import Text

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import (
    change_request_options,
    change_request_options_with,
    current_approval_settings,
)
from cli.common.node_calls import WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import DurationParam, confirm, json_option, node_option, yes_option
from cli.regions import output as lines
from cli.server.region_options import read_region
from cli.ui.hints import with_node
from cli.ui.output import note, print_json, report_result
from cli.ui.text import one_line
from thaiyyal.api.regions import Drill, RegionDrain, RegionsOverview
from thaiyyal.client import ApiError, Client
lazy from cli.ui.consoles import out_console

PARENT = "cluster"

_poll_s: Final = 0.5
_default_drill_s: Final = 60.0
_drill_s_min: Final = 10.0  # The node's limits, checked here before asking for confirmation.
_drill_s_max: Final = 3600.0


def _require_region(context: click.Context, parameter: click.Parameter, name: str) -> str:
    if not name:
        raise click.BadParameter("the name is empty; `thaiyyal-node cluster regions list` shows the names")
    return read_region(context, parameter, name)


_region_argument = click.argument("region", callback=_require_region)


command = CommandGroup()


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the regions and their fault tolerance.

    `3/4` means that three of four nodes are up, and `?` marks a value that is not measured. The task rate is averaged
    over about ten seconds.

    \b
    Example:
      thaiyyal-node cluster regions list
    """
    view = call_node(addresses, lambda client: client.regions.view(), retry=WAIT_FOR_DIAGNOSIS)
    if as_json:
        print_json(dict(view.raw))
        return
    if not view.regions:
        note(lines.NO_REGIONS_HINT)
        return
    out = out_console()
    table = lines.table_lines(view.regions, out.width)
    for before, line in zip(["", *table], table, strict=False):
        out.print(Text(line, style="" if before else "bold"))
    out.print(Text(lines.verdict_line(view), style=lines.verdict_style(view)))
    for line in lines.remarks(view):
        out.print(Text(with_node(line), style="yellow"))


@command.command("drain")
@_region_argument
@change_request_options_with(
    "Wait until the region is idle and has no leader. If this needs approval, wait for that first."
)
@click.option(
    "--timeout", "timeout_s", type=click.FloatRange(min=0, min_open=True), default=600.0, show_default=True,
    help="With --wait: maximum seconds to wait.",
)  # fmt: skip
@node_option
@json_option
def drain_command(region: str, timeout_s: float, addresses: list[str], as_json: bool) -> None:
    """Drain a region before maintenance.

    The leader moves to another region, running tasks finish, and new tasks go elsewhere.

    \b
    Example:
      thaiyyal-node cluster regions drain eu-west --wait
    """
    wait = current_approval_settings().wait
    back = f"to cancel: {lines.undrain_command(region)}"
    has_started = False

    async def request(client: Client) -> RegionDrain:
        nonlocal has_started
        drain = await client.regions.drain(region)
        has_started = True
        return await _wait_drained(client, drain, timeout_s) if wait else drain

    try:
        drain = call_node(addresses, request)
    except KeyboardInterrupt:
        if has_started:
            note(f"the drain of {region} continues; {back}")
        raise
    report_result(f"{lines.drain_line(drain)}; {back}", dict(drain.raw), as_json=as_json)


async def _wait_drained(client: Client, drain: RegionDrain, timeout_s: float) -> RegionDrain:
    deadline = time.monotonic() + timeout_s
    reported = ""
    while not drain.drained:
        if (line := lines.drain_line(drain)) != reported:
            note(reported := line)
        if time.monotonic() >= deadline:
            text = f"{drain.region} is not drained after {timeout_s:g} s; the drain continues"
            raise exits.Stop(text, exits.NOT_OK)
        await asyncio.sleep(_poll_s)
        view = await client.regions.view()
        if view.leader_id is None:  # For example, during the leadership transfer.
            continue
        found = next((each.drain for each in view.regions if each.name == drain.region), None)
        if found is None:
            raise exits.Stop(f"the drain of {drain.region} was cancelled", exits.NOT_OK)
        drain = found
    return drain


@command.command("undrain")
@_region_argument
@change_request_options
@node_option
@json_option
def undrain_command(region: str, addresses: list[str], as_json: bool) -> None:
    """Cancel a drain, so that the region can run tasks and lead again.

    \b
    Example:
      thaiyyal-node cluster regions undrain eu-west
    """
    drain = call_node(addresses, lambda client: client.regions.undrain(region))
    report_result(f"{region} is no longer drained", dict(drain.raw), as_json=as_json)


@command.command("drill")
@_region_argument
@click.option(
    "--for",
    "for_s",
    type=DurationParam(),
    help="Duration of the simulated outage, from 10s to 1h.  [default: 1m]",
)
@click.option("--detach", is_flag=True, help="Return once the drill has started. It ends automatically.")
@click.option("--follow", is_flag=True, help="Follow the running drill, or show the last report.")
@click.option("--end", is_flag=True, help="End the running drill.")
@yes_option
@change_request_options
@node_option
@json_option
def drill_command(
    region: str, for_s: float | None, detach: bool, follow: bool, end: bool, yes: bool, addresses: list[str],
    as_json: bool,
) -> None:  # fmt: skip
    """Simulate the loss of a region, and then restore it.

    The region's running writes finish first, and then its nodes stop communicating. The report shows how long the
    cluster could not commit. A drill is rejected if the cluster would not survive it, and ends early if another region
    has problems.

    The exit status is 1 if the drill ends early for that reason, or if the cluster does not return to its previous
    state.

    Ctrl-C stops the command, but not the drill.

    \b
    Example:
      thaiyyal-node cluster regions drill eu-west --for 2m
    """
    if follow and (end or detach):
        raise click.UsageError("--follow cannot be used with --end or --detach")
    if for_s is not None and (follow or end):
        raise click.UsageError("--for starts a new drill, so it cannot be used with --follow or --end")
    if for_s is not None and not _drill_s_min <= for_s <= _drill_s_max:
        raise click.BadParameter("a drill lasts 10s to 1h", param_hint="--for")
    if follow:
        drill = _last_drill(call_node(addresses, lambda client: client.regions.view()), region)
    elif end:
        drill = call_node(addresses, lambda client: _end_drill(client, region))
    else:
        drill = _start_drill(addresses, region, for_s or _default_drill_s, yes=yes)
    if detach:
        report_result(f"{lines.drill_line(drill)}\n{_drill_hints(drill)}", dict(drill.raw), as_json=as_json)
        return
    drill = _follow_drill(addresses, drill)
    is_well = drill.outcome in ("completed", "stopped") and not drill.not_as_before
    if as_json:
        print_json(dict(drill.raw))
    else:
        out_console().print(Text(lines.drill_line(drill), style="green" if is_well else "yellow"))
    if not is_well:
        sys.exit(exits.NOT_OK)


def _last_drill(view: RegionsOverview, region: str) -> Drill:
    found = next((drill for drill in view.drills if drill.region == region), None)
    if found is None:
        raise exits.Stop(f"there has been no drill of {region}; to start one, omit --follow", exits.NOT_OK)
    return found


def _start_drill(addresses: list[str], region: str, for_s: float, *, yes: bool) -> Drill:
    view = call_node(addresses, lambda client: client.regions.view())
    target = next((each for each in view.regions if each.name == region), None)
    if target is not None and view.leader_id is not None and region not in view.fatal and view.drill is None:
        time_text = f"{for_s / 60:g} min" if for_s % 60 == 0 else f"{for_s:g} s"
        pause = " It has the leader, so writes will pause for a few seconds." if target.leads else ""
        confirm(f"Disconnect all nodes of {region} for {time_text}?{pause}", yes)
    else:  # The node will reject it with a reason, unless the state has just changed.
        confirm(f"Request a drill of {region}?", yes)
    drill = call_node(addresses, lambda client: client.regions.drill(region, for_s=for_s))
    if view.served_in == region:
        note("this command's node is disconnected too, so the report continues when it returns")
    return drill


async def _end_drill(client: Client, region: str) -> Drill:
    """End a drill. Fail early if the called node is silent, because it cannot reach a leader until the drill ends."""
    view = await client.regions.view()
    if view.served_in != region or not view.silent:
        return await client.regions.end_drill(region)
    try:
        members = await client.cluster.members()
    except ApiError:  # A worker gets the member list only from the leader.
        members = ()
    others = [each.api_address for each in members if each.region != region and each.api_address]
    raise exits.Stop(
        f"this command's node is disconnected by the drill; use a node in another region: "
        f"thaiyyal-node cluster regions drill {region} --end --node {one_line(others[0]) if others else 'ADDRESS'}",
        exits.REFUSED,
    )


def _follow_drill(addresses: list[str], drill: Drill) -> Drill:
    async def request(client: Client) -> Drill:
        now, reported = drill, {""}
        async for now in client.regions.follow(drill):
            news = [part for part in now.detail.split("; ") if part not in reported]
            if not now.has_ended and (news or now.phase not in reported):
                note(lines.drill_line(replace(now, detail="; ".join(news))))
            reported |= {now.phase, *news}
        return now

    try:
        return call_node(addresses, request, retry=WAIT_FOR_DIAGNOSIS)
    except KeyboardInterrupt:
        note(f"the drill of {drill.region} continues, and ends automatically\n{_drill_hints(drill)}")
        raise


def _drill_hints(drill: Drill) -> str:
    return (
        f"follow it: {lines.drill_command(drill, '--follow')}\nend it: {lines.drill_command(drill, '--end')}"
    )
