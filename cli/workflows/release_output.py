"""Formats workflow labels, canary releases and compatibility reports."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from cli.ui.text import age_text, one_line
from thaiyyal.api.workflows.releases import CanaryStatistics, LabelMove, Release, VersionUsage, WorkflowLabels
from thaiyyal.models import Compatibility

_TERMS: Final = {
    "held": "paused",
    "turned_back": "rolled back",
    "turn_back": "automatic rollback",
    "hold": "pause",
    "go_on": "resume",
}


def compatibility_lines(found: Compatibility) -> list[str]:
    """Describe how a version affects its callers. The list is empty if nothing changes for them."""
    lines = [
        f"{what}: {', '.join(names)}"
        for what, names in (("inputs now required", found.required), ("inputs removed", found.gone))
        if names
    ]
    for each in found.callers:
        step = f", step {each.step}" if each.step else ""
        lines.append(f"{'breaks' if each.certain else 'may break'} {each.caller}{step}: {each.why}")
    if found.hidden_callers:
        lines.append(f"breaks {found.hidden_callers} more that are not listed here")
    return list(map(one_line, lines))


def label_lines(found: WorkflowLabels) -> list[str]:
    """Describe the version that each label points to."""
    lines, release = [], found.running
    for label in found.labels.values():
        at = f"version {label.version}"
        if release is not None and release.label == label.name:
            at = f"version {release.new.version} for {release.share:g} %, {at} for {100 - release.share:g} %"
        lines.append(f"{found.id}@{label.name}: {at}")
    return lines or [f"{found.id} has no labels, so it can be started only by version number"]


def release_lines(release: Release) -> list[str]:
    """Describe a release: its status, both versions' results, and its outcome or what it is waiting for."""
    head = f"release of {release.name}: {plain_term(release.status)}"
    if release.ended_at is not None:
        head, last = f"{head} {age_text(release.ended_at)}, at {release.share:g} %", release.outcome
    else:
        steps = ", ".join([f"{step:g}" for step in release.steps])
        drawn = f", split by {release.by_key}" if release.by_key else ""
        head += f", step {release.step + 1} of {len(release.steps)} ({steps} %){drawn}{_time_left(release)}"
        last = f"waiting for {release.waits_for}"
    return [
        one_line(head),
        f"  {_version_stats_text(release.old)}",
        f"  {_version_stats_text(release.new)}",
        f"  {one_line(last)}",
    ]


def use_lines(use: VersionUsage) -> list[str]:
    """Describe the versions and nodes that are still in use."""
    counts = ", ".join([f"{count} of version {version}" for version, count in use.executions.items()])
    lines = [f"running executions: {counts}"] if counts else []
    for each in use.node_labels:
        labels = ",".join([f"{name}={value}" for name, value in each.labels.items()])
        where = f" with {labels}" * bool(labels) + f" in region {each.region}" * bool(each.region)
        by = [f"{each.executions} running execution{'s' * (each.executions > 1)}"] if each.executions else []
        by += ["new executions"] if each.starts else []
        versions = ", ".join(map(str, each.versions))
        lines.append(
            one_line(
                f"nodes{where}: {each.nodes or 'none'}, needed by {' and '.join(by)} (version {versions})"
            )
        )
    return lines


def plain_term(value: str) -> str:
    """Return the words for a release status or a label action of the API, such as `turned_back`."""
    return _TERMS.get(value, value.replace("_", " "))


def move_text(move: LabelMove) -> str:
    """Format a label move, such as `7 → 8 for 25 %`."""
    share = f" for {move.share:g} %" if move.share < 100 else ""
    return f"{move.from_version or '-'} → {move.to_version or '-'}{share}"


def _time_left(release: Release) -> str:
    if release.next_at is None:
        return ""
    now, due = datetime.now(UTC), datetime.fromisoformat(release.next_at)
    return f", for at least {age_text(now.isoformat(), due).removesuffix(' ago')} more" if due > now else ""


def _version_stats_text(side: CanaryStatistics) -> str:
    earlier = f" ({side.earlier} from before the release)" if side.earlier else ""
    running = f", {side.running} running" if side.running else ""
    low, high = side.interval
    interval = f" ({low * 100:.1f} to {high * 100:.1f} %)" if side.analyzed else ""
    return f"version {side.version}: {side.analyzed} evaluated{earlier}{running}, {side.bad} bad{interval}"
