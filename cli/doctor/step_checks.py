"""Health checks for steps: network access, packages, the sandbox, resource limits and denials. They do no I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from cli.cluster.member_output import limits_lines, reserved_text
from cli.doctor.findings import HealthFinding
from cli.ui.text import abbreviate_list, one_line
from node.language.packages.descriptions import deploy_command
from thaiyyal.api.cluster import Member
from thaiyyal.api.integrations.packages import Package

DENIAL_WINDOW_S: Final = 86400.0

EgressLogResponse = Mapping[str, Any]
"""The response of `client.access.egress_log`."""


def check_python_steps(
    statuses: Mapping[str, Mapping[str, Any]],
    egress_log: EgressLogResponse | None,
    added: Sequence[Package] = (),
) -> HealthFinding:
    """Report what Python steps can access. Without the sandbox they are unrestricted, and the verdict is `unknown`."""
    if not any("modules" in status for status in statuses.values()):
        return HealthFinding("python steps", "unknown", "not checked: the reachable nodes do not report this")
    loading = [
        f"{node_id} ({', '.join(map(str, modules))})"
        for node_id, status in sorted(statuses.items())
        if (modules := status.get("modules"))
    ]
    loading += [f"integrations ({abbreviate_list(each.name for each in added)})"] if added else []
    if not loading:
        return HealthFinding("python steps", "ok", "no reachable node loads Python steps")
    if egress_log is not None and egress_log["behind_walls"]:
        if "*" in egress_log["tenants_behind_walls"]:
            return HealthFinding(
                "python steps", "ok", "in all tenants, steps can reach only what the rules permit"
            )
        text = f"steps of tenant {egress_log['tenant']} can reach only what its rules permit"
        return HealthFinding(
            "python steps", "ok", f"{text}; tenants without `connect` rules are not restricted"
        )
    whose = "" if egress_log is None else f"tenant {egress_log['tenant']} has no `connect` rule, so "
    return HealthFinding(
        "python steps",
        "unknown",
        f"{whose}Python steps can reach any host that their machine can: {', '.join(loading)}",
        "They can reach hosts that are blocked for `http` steps, such as loopback and metadata services. The first "
        "`connect` rule moves them into the sandbox; `thaiyyal-node access egress-log` prints rules for the hosts "
        "that they use (docs/security/egress-log.md). "
        "Otherwise, load only modules that you would run as the node's user, or use a firewall.",
    )


def check_packages(found: Sequence[Package]) -> list[HealthFinding]:
    """Check that every live node has every package. Report nothing if there are no packages."""
    lacking: dict[tuple[str, str], list[str]] = {}
    for package in found:
        for node, reason in package.lacking.items():
            lacking.setdefault((package.pin, one_line(reason)), []).append(node)
    if not lacking:
        text = f"every node that is up has {abbreviate_list(each.pin for each in found)}"
        return [HealthFinding("packages", "ok", text)] if found else []
    texts = [
        f"{pin} is not on {abbreviate_list(nodes)}: {reason}" for (pin, reason), nodes in lacking.items()
    ]
    advice = "Those nodes do not run its steps. `thaiyyal-node integrations show NAME` shows the status on each node."
    commands = {f"`{each}`" for pin, reason in lacking if (each := deploy_command(pin)) and each in reason}
    if commands:
        advice += f" Run {' and '.join(sorted(commands))} again to add the missing wheels to every version."
    return [HealthFinding("packages", "warn", "; ".join(texts[:5]), advice)]


def check_sandbox(
    members: Sequence[Member], statuses: Mapping[str, Mapping[str, Any]], egress_log: EgressLogResponse | None
) -> list[HealthFinding]:
    """Check which nodes have a sandbox. Report nothing if no node loads Python steps and no rule needs one."""
    sandboxed_tenants = egress_log["tenants_behind_walls"] if egress_log is not None else []
    loads = [bool(status.get("modules")) for status in statuses.values() if not status.get("witness")]
    up = [member for member in members if member.status == "up" and not member.witness]
    if egress_log is None or not (sandboxed_tenants or any(loads)):
        return []
    lacking: dict[str, list[str]] = {}
    for member in up:
        if not member.has_sandbox and member.no_sandbox_reason:
            lacking.setdefault(one_line(member.no_sandbox_reason), []).append(member.id)
    having = [member.id for member in up if member.has_sandbox]
    text = "; ".join(
        [
            f"available on {abbreviate_list(having)}" if having else "not available on any node",
            *(f"not on {abbreviate_list(ids)}: {why}" for why, ids in lacking.items()),
        ]
    )
    advice = "Set up the sandbox on a node that runs steps, and restart it (docs/security/sandbox.md)."
    if egress_log["nodes_with_walls"]:
        return [HealthFinding("walls", "ok", text)]
    if not sandboxed_tenants:
        return [
            HealthFinding(
                "walls",
                "unknown",
                text,
                f"Before you add the first `connect` rule, {advice[0].lower()}{advice[1:]}",
            )
        ]
    whose = "all tenants" if "*" in sandboxed_tenants else f"tenant {abbreviate_list(sandboxed_tenants)}"
    if not any(loads) and len(loads) >= len(up):  # `http` steps need no sandbox.
        return [
            HealthFinding(
                "walls", "unknown", f"Python steps of {whose} could not run: the sandbox is {text}", advice
            )
        ]
    return [
        HealthFinding("walls", "fail", f"Python steps of {whose} cannot run: the sandbox is {text}", advice)
    ]


def check_resource_limits(members: Sequence[Member]) -> list[HealthFinding]:
    """Report how nodes enforce `resources`, and their capacity. Monitoring instead of kernel limits is still `ok`."""
    up = [member for member in members if member.status == "up" and member.offered is not None]
    if not up:
        return []
    capacity = abbreviate_list(f"{member.id} {reserved_text(member)}" for member in up)
    text = f"{'; '.join(limits_lines(up))}; reserved: {capacity}"
    return [HealthFinding("limits", "ok", text)]


def check_denials(egress_log: EgressLogResponse | None) -> list[HealthFinding]:
    """Warn about access that steps were denied in the last day, unless it has been permitted since."""
    uses = [use for use in (egress_log["uses"] if egress_log is not None else ()) if use["now"] != "yes"]
    if not uses:
        return []
    uses.sort(key=lambda use: use["last_at"], reverse=True)
    texts = [one_line(use["text"]) for use in uses[:3]]
    more = f"; and {len(uses) - 3} more" if len(uses) > 3 else ""
    return [
        HealthFinding(
            "refused steps",
            "warn",
            "; ".join(texts) + more,
            f"`thaiyyal-node why {one_line(uses[0]['execution_id'])}` explains how to permit the first. "
            "`thaiyyal-node access egress-log --since 1d` lists all denials, with rules that would permit them.",
        )
    ]
