"""Formats the regions table, round-trip times, fault tolerance, drains and drills. It does no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from cli.cluster.member_output import NO_REGION
from cli.ui.text import one_line, range_text

if TYPE_CHECKING:
    from thaiyyal.api.regions import Drill, Region, RegionDrain, RegionsOverview

NO_REGIONS_HINT: Final = (
    "no node has a region. To add regions, restart the nodes one by one with --region NAME; with two voters in each of "
    "two regions and one --role witness in a third, any region may be lost (docs/operations/regions.md)"
)
_GAP: Final = "  "
_PHASES: Final = {"preparing": "is being prepared", "returning": "is ending"}


def name_text(region: str) -> str:
    """Return a region's printable name, or `no region` for the nodes that have none."""
    return one_line(region) or NO_REGION


def table_lines(regions: Sequence[Region], width: int) -> list[str]:
    """Return the lines of the regions table.

    If it does not fit in `width`, the round-trip times move to a second table, with numbered columns if necessary.
    """
    names = [name_text(region.name) for region in regions]
    left = [
        ["REGION", *names],
        ["NODES", *map(_nodes, regions)],
        _voters_and_leads(regions),
        ["TASKS/S", *("?" if each.tasks_per_s is None else _rate(each.tasks_per_s) for each in regions)],
    ]
    if len(regions) < 2:
        return _lines(left)
    trips = [
        [name, *(_trip(one, other, " ms") for one in regions)]
        for name, other in zip(names, regions, strict=True)
    ]
    if _fits(whole := _lines([*left, *trips]), width):
        return whole
    if not _fits(second := _lines([["ROUND TRIP", *names], *trips]), width):
        numbered = [f"{number} {name}" for number, name in enumerate(names, 1)]
        trips = [
            [str(number), *(_trip(one, other, "") for one in regions)]
            for number, other in enumerate(regions, 1)
        ]
        second = _lines([["ROUND TRIP, MS", *numbered], *trips])
    return [*_lines(left), "", *second]


def _lines(columns: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in columns]
    rows = zip(*columns, strict=True)
    return [_GAP.join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]


def _fits(lines: Sequence[str], width: int) -> bool:
    return max(map(len, lines)) <= width


def _nodes(region: Region) -> str:
    return str(region.nodes) if region.nodes_up == region.nodes else f"{region.nodes_up}/{region.nodes}"


def _voters_and_leads(regions: Sequence[Region]) -> list[str]:
    """Return VOTERS and LEADS as one column, so that a witness note can extend into the second."""
    rows = [("VOTERS", "LEADS"), *((_voters(region), "yes" * region.leads) for region in regions)]
    width = max(len(voters) for voters, leads in rows if leads)
    return [f"{voters:{width}}{_GAP}{leads}".rstrip() for voters, leads in rows]


def _voters(region: Region) -> str:
    if region.voters is None:
        return "?"
    count = str(region.voters) if region.voters_up == region.voters else f"{region.voters_up}/{region.voters}"
    if not region.witnesses:
        return count
    if region.voters == 1:
        return f"{count} (witness)"
    return f"{count} ({region.witnesses} witness{'es' * (region.witnesses > 1)})"


def _rate(per_s: float) -> str:
    return f"{per_s:.1f}" if 0.05 <= per_s < 9.95 else f"{per_s:,.0f}"


def _trip(one: Region, other: Region, unit: str) -> str:
    if one is other:
        return "-"
    ms = one.round_trips_ms.get(other.name)
    return "?" if ms is None else f"{_ms(ms)}{unit}"


def _ms(ms: float) -> str:
    return f"{ms:.1f}" if ms < 9.95 else f"{ms:.0f}"


def verdict_line(view: RegionsOverview) -> str:
    """Describe whether the cluster survives the loss of any region, and the commit latency."""
    commit = "" if view.commit_ms is None else f" · a commit takes {_ms(view.commit_ms)} ms"
    return one_line(view.verdict) + commit


def verdict_style(view: RegionsOverview) -> str:
    """Return the colour for `verdict_line`."""
    return "red" if view.leader_id is None else "green" if view.survives_any_loss else "yellow"


def remarks(view: RegionsOverview) -> list[str]:
    """Return one line for each unusual condition."""
    lines = [one_line(text) for text in (*view.missing, *view.warnings)]
    for region in view.regions:
        if region.status == "down" and view.leader_id is not None:
            why = "is lost or cut off" if region.drain is None else "is away"
            lines.append(f"{name_text(region.name)} {why}: none of its nodes is up")
        if region.drain is not None:
            lines.append(f"{drain_line(region.drain)}; to cancel: {undrain_command(region.name)}")
    if (home := home_without_leader(view)) is not None and home.status == "up" and home.drain is None:
        lines.append(f"the leader is outside its home region, {name_text(home.name)}")
    lines += [f"planned: {one_line(plan)}" for plan in view.plans]
    if view.drill is not None and view.drill.phase == "returning":
        lines.append(drill_line(view.drill))
    elif view.drill is not None:
        end = f"end it: {drill_command(view.drill, '--end')}"
        lines.append(
            f"{drill_line(view.drill)}; {'a node of another region can end it' if view.silent else end}"
        )
    return lines


def home_without_leader(view: RegionsOverview) -> Region | None:
    """Return the home region if the leader is elsewhere and no drill explains that."""
    if view.leader_id is None or view.drill is not None:
        return None
    return next((region for region in view.regions if region.home and not region.leads), None)


def status_line(view: RegionsOverview) -> str:
    """Summarize all regions on one line, for `status`."""
    count = f"{len(view.regions)} region{'s' * (len(view.regions) != 1)}"
    down = [each for each in view.regions if each.status == "down"]
    lost = [f"{name_text(each.name)} is {'away' if each.drain else 'lost or cut off'}" for each in down]
    drained = [_drain_state(each.drain) for each in view.regions if each.drain is not None]
    drill = [] if view.drill is None else [f"a drill of {name_text(view.drill.region)} is running"]
    return " · ".join([f"{count}: {verdict_line(view)}", *(lost if view.leader_id else ()), *drained, *drill])


def drain_line(drain: RegionDrain) -> str:
    """Describe the progress of a drain."""
    return _drain_state(drain) + (f": {one_line(drain.detail)}" if drain.detail else "")


def _drain_state(drain: RegionDrain) -> str:
    return f"{name_text(drain.region)} {'is drained' if drain.drained else 'is draining'}"


def undrain_command(region: str) -> str:
    """Return the command that undrains a region."""
    return f"thaiyyal-node cluster regions undrain {name_text(region)}"


def drill_line(drill: Drill) -> str:
    """Describe a drill's phase, or its outcome if it has ended."""
    if drill.has_ended:
        state = (drill.outcome or "ended").replace("_", " ")
    elif drill.phase == "silent":
        state = "runs" + (f" until {range_text(drill.until, drill.until)}" if drill.until else "")
    else:
        state = _PHASES.get(drill.phase, drill.phase)
    detail = f": {one_line(drill.detail)}" if drill.detail else ""
    return f"the drill of {name_text(drill.region)} {one_line(state)}{detail}"


def drill_command(drill: Drill, option: str) -> str:
    """Return the `cluster regions drill` command for this drill, with the given option."""
    return f"thaiyyal-node cluster regions drill {name_text(drill.region)} {option}"
