"""Health checks for regions. They report nothing if no node has a region."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from cli.doctor.findings import HealthFinding
from cli.regions.output import (
    drill_command,
    drill_line,
    home_without_leader,
    name_text,
    undrain_command,
    verdict_line,
)
from cli.ui.text import abbreviate_list, age_text, one_line
from node.identity.sites import MAY_BE_CUT_OFF
from thaiyyal.api.cluster import Member
from thaiyyal.api.regions import Region, RegionsOverview
from thaiyyal.client import ApiError, Client

drain_forgotten_after: Final = timedelta(hours=12)  # Maintenance takes one night at most.


async def gather(client: Client, members: Sequence[Member]) -> RegionsOverview | None:
    """Return the regions, or None if the cluster has none or the request is refused."""
    if not any(member.region for member in members):
        return None
    try:
        return await client.regions.view()
    except ApiError:
        return None


def unavailable_regions(view: RegionsOverview | None) -> list[str]:
    """Return the regions that are reported as a whole, so that their nodes need no findings of their own."""
    return [] if view is None else [each.name for each in view.regions if each.status in ("down", "silent")]


def partition_warning(members: Sequence[Member], here: str) -> str:
    """Return the network partition warning that precedes recovery advice in a multi-region cluster.

    `here` is the responding node's region, which is used if that node knows no members.
    """
    is_spread = len({member.region for member in members}) > 1 if members else bool(here)
    return f"{MAY_BE_CUT_OFF} " if is_spread else ""


def is_only_the_drill(view: RegionsOverview | None) -> bool:
    """Return whether a drill is running and every voter outside its region is up."""
    if view is None or view.drill is None or view.leader_id is None:
        return False
    return all(each.voters_up == each.voters for each in view.regions if each.name != view.drill.region)


def adjust_for_drill(
    waiting: HealthFinding, view: RegionsOverview | None, required: Sequence[object]
) -> HealthFinding:
    """Reword a finding about unschedulable tasks if a drill is running. `required` has each task group's region."""
    if view is None or (drill := view.drill) is None:
        return waiting
    advice = f"Blocked tasks run when the drill ends. To end it early, run `{drill_command(drill, '--end')}`."
    if any(region != drill.region for region in required):
        advice += f" If tasks are still waiting then: {waiting.what_to_do}"
    text = f"{waiting.text} while the drill of {name_text(drill.region)} runs"
    return HealthFinding(waiting.check, waiting.verdict, text, advice)


def findings(view: RegionsOverview | None, members: Sequence[Member], now: datetime) -> list[HealthFinding]:
    """Return whether the cluster survives the loss of a region, and a finding for each unusual condition."""
    if view is None or not view.regions:
        return []
    found = [_check_fault_tolerance(view)]
    found += [_lost(view, region) for region in view.regions if region.status == "down" and not view.silent]
    found += _without_region(members) + _home(view)
    found += [_drain(region, now) for region in view.regions if region.drain is not None]
    if view.drill is not None:
        sooner = (
            f"; to end it early, run `{drill_command(view.drill, '--end')}`"
            if view.drill.phase != "returning"
            else ""
        )
        advice = f"The drill ends automatically{sooner}."
        found.append(HealthFinding("drill", "warn", drill_line(view.drill), advice))
    return found


def _check_fault_tolerance(view: RegionsOverview) -> HealthFinding:
    text = verdict_line(view)
    if view.leader_id is None:
        advice = "Check from a node in another region: `thaiyyal-node doctor --node ADDRESS`."
        return HealthFinding("regions", "warn", text, advice)
    if view.survives_any_loss or is_only_the_drill(view):
        return HealthFinding("regions", "ok", text)
    advice = (
        " ".join(f"{one_line(each)}." for each in view.missing)
        or "`thaiyyal-node cluster regions list` shows the voters."
    )
    return HealthFinding("regions", "warn", text, advice)


def _lost(view: RegionsOverview, region: Region) -> HealthFinding:
    nodes = "its only node is not" if region.nodes == 1 else f"none of its {region.nodes} nodes is"
    name = name_text(region.name)
    if view.leader_id is None:
        return HealthFinding("lost region", "warn", f"{name}: {nodes} reachable from here")
    if region.drain is not None:
        advice = f"Start them when the maintenance is over, then `{undrain_command(region.name)}`."
        return HealthFinding("lost region", "warn", f"{name} is drained, and {nodes} up", advice)
    advice = "Restore its nodes or network. If it is permanently lost, run `thaiyyal-node cluster remove` per node."
    return HealthFinding("lost region", "warn", f"{name} is lost or cut off: {nodes} up", advice)


def _without_region(members: Sequence[Member]) -> list[HealthFinding]:
    nowhere = [member.id for member in members if not member.region]
    if not nowhere:
        return []
    text = (
        f"{abbreviate_list(nowhere)} {'has' if len(nowhere) == 1 else 'have'} no region; "
        "nodes without a region count as one additional region"
    )
    return [HealthFinding("no region", "warn", text, "Restart them one by one with `--region NAME`.")]


def _home(view: RegionsOverview) -> list[HealthFinding]:
    advice = (
        "`thaiyyal-node cluster members --json` shows each node's `home`. Restart with --home to change it."
    )
    found = [HealthFinding("home", "warn", one_line(text), advice) for text in view.warnings]
    if (left := home_without_leader(view)) is not None and left.status != "down" and left.drain is None:
        leads = next((name_text(each.name) for each in view.regions if each.leads), "another region")
        advice = (
            "The leader moves back once the cluster is stable. "
            "To move it now, run `thaiyyal-node cluster transfer-leadership NODE`."
        )
        text = f"the leader is in {leads}, not in its home region {name_text(left.name)}"
        found.append(HealthFinding("home", "warn", text, advice))
    return found


def _drain(region: Region, now: datetime) -> HealthFinding:
    drain = region.drain
    assert drain is not None, "it is drained"
    text = f"{name_text(region.name)} was drained {age_text(drain.since, now)}"
    text += f" by {one_line(drain.by)}" if drain.by else ""
    if drain.steps_waiting:
        text += f"; waiting steps that can run only there: {drain.steps_waiting}"
    is_old = drain.since is not None and now - datetime.fromisoformat(drain.since) > drain_forgotten_after
    text += "; was it forgotten?" * is_old
    advice = f"If its maintenance is over: `{undrain_command(region.name)}`."
    return HealthFinding("drain", "warn" if is_old or drain.steps_waiting else "ok", text, advice)
