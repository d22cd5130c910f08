"""`doctor` about steps: what they can reach, which nodes have walls, what the rules have refused. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from cli.findings import Finding
from cli.members import limits_lines, reserved_text
from cli.output import one_line, some
from thaiyyal.cluster import Member
from thaiyyal.packages import Package

REFUSED_WITHIN_S: Final = 86400.0

Reach = Mapping[str, Any]
"""What `client.access.reach` answers."""


def python_steps(
    statuses: Mapping[str, Mapping[str, Any]], reach: Reach | None, added: Sequence[Package] = ()
) -> Finding:
    """Without walls no illness, and no tick either: nobody checks what they do."""
    if not any("modules" in status for status in statuses.values()):
        return Finding("python steps", "unknown", "not known: the nodes that could be asked do not tell")
    loading = [
        f"{node_id} ({', '.join(map(str, modules))})"
        for node_id, status in sorted(statuses.items())
        if (modules := status.get("modules"))
    ]
    loading += [f"packages ({some(each.name for each in added)})"] if added else []
    if not loading:
        return Finding("python steps", "ok", "no node that could be asked loads any")
    if reach is not None and reach["behind_walls"]:
        if "*" in reach["tenants_behind_walls"]:
            return Finding("python steps", "ok", "those of all tenants reach what their rules name")
        text = f"those of tenant {reach['tenant']} reach what its rules name"
        return Finding(
            "python steps", "ok", f"{text}; those of a tenant without `connect` rules what their machine does"
        )
    whose = "" if reach is None else f"tenant {reach['tenant']} has no `connect` rule, so "
    return Finding(
        "python steps",
        "unknown",
        f"{whose}they reach every address that their machine does: {', '.join(loading)}",
        "What http steps are refused, such as loopback and metadata services, is open to them. A first `connect` rule "
        "puts them behind walls: `thaiyyal-node access reach` prints rules for what they use (docs/features/reach.md). "
        "Else load only modules that you would run as the node's user, or close it by a firewall.",
    )


def packages(found: Sequence[Package]) -> list[Finding]:
    """Nothing where there are none."""
    lacking: dict[tuple[str, str], list[str]] = {}
    for package in found:
        for node, reason in package.lacking.items():
            lacking.setdefault((package.pin, one_line(reason)), []).append(node)
    if not lacking:
        text = f"every node that is up has {some(each.pin for each in found)}"
        return [Finding("packages", "ok", text)] if found else []
    texts = [f"{pin} is not on {some(nodes)}: {reason}" for (pin, reason), nodes in lacking.items()]
    advice = "Such a node gets no steps of it. `thaiyyal-node packages show NAME` tells of every node."
    return [Finding("packages", "warn", "; ".join(texts[:5]), advice)]


def walls(
    members: Sequence[Member], statuses: Mapping[str, Mapping[str, Any]], reach: Reach | None
) -> list[Finding]:
    """Nothing where there are neither Python steps nor rules that ask for walls."""
    wanted = reach["tenants_behind_walls"] if reach is not None else []
    loads = [bool(status.get("modules")) for status in statuses.values() if not status.get("witness")]
    up = [member for member in members if member.status == "up" and not member.witness]
    if reach is None or not (wanted or any(loads)):
        return []
    lacking: dict[str, list[str]] = {}
    for member in up:
        if not member.has_walls and member.why_no_walls:
            lacking.setdefault(one_line(member.why_no_walls), []).append(member.id)
    having = [member.id for member in up if member.has_walls]
    text = "; ".join(
        [
            f"on {some(having)}" if having else "on no node",
            *(f"not on {some(ids)}: {why}" for why, ids in lacking.items()),
        ]
    )
    advice = "Give a node that takes steps what it lacks, and start it again (docs/features/walls.md)."
    if reach["nodes_with_walls"]:
        return [Finding("walls", "ok", text)]
    if not wanted:
        return [
            Finding(
                "walls", "unknown", text, f"Before a first `connect` rule: {advice[0].lower()}{advice[1:]}"
            )
        ]
    whose = "all tenants" if "*" in wanted else f"tenant {some(wanted)}"
    if not any(loads) and len(loads) >= len(up):  # `http` steps need none
        return [
            Finding(
                "walls", "unknown", f"Python steps of {whose} would have no node: walls are {text}", advice
            )
        ]
    return [Finding("walls", "fail", f"Python steps of {whose} have no node: walls are {text}", advice)]


def limits(members: Sequence[Member]) -> list[Finding]:
    """How steps with `resources` are held to them, and what there is for such steps. Being watched is no illness."""
    up = [member for member in members if member.status == "up" and member.offered is not None]
    if not up:
        return []
    room = some(f"{member.id} {reserved_text(member)}" for member in up)
    text = f"{'; '.join(limits_lines(up))}; reserved: {room}"
    return [Finding("limits", "ok", text)]


def refusals(reach: Reach | None) -> list[Finding]:
    """Of the last day, unless the step may have it by now."""
    uses = [use for use in (reach["uses"] if reach is not None else ()) if use["now"] != "yes"]
    if not uses:
        return []
    uses.sort(key=lambda use: use["last_at"], reverse=True)
    texts = [one_line(use["text"]) for use in uses[:3]]
    more = f"; and {len(uses) - 3} more" if len(uses) > 3 else ""
    return [
        Finding(
            "refused steps",
            "warn",
            "; ".join(texts) + more,
            f"`thaiyyal-node why {one_line(uses[0]['execution_id'])}` says what would change the first; all of them, "
            "each with what would permit it: `thaiyyal-node access reach --since 1d`.",
        )
    ]
