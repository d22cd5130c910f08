"""Describes schedules and webhooks in the explanations of `why` and `doctor`."""

from __future__ import annotations

import shlex

from node.coordinator.run.lifecycle.triggers import PausedTrigger, TriggerOwner, TriggerText
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.state import State
from node.features.triggers.rows import BACKFILLS, Key, Schedule


def _kind_of(schedule: Schedule | None) -> str:
    """Return the word for a trigger. Its plural is the name of its command."""
    return "webhook" if schedule is not None and schedule.hook else "schedule"


def trigger_text(name: str, schedule: Schedule | None) -> TriggerText:
    """Return the title of a schedule, and the way to raise its concurrency limit."""
    kind = _kind_of(schedule)
    return TriggerText(
        f"{kind} {name}",
        f"raise concurrency.max in the {kind}'s definition: thaiyyal-node {kind}s set {shlex.quote(name)} FILE",
    )


def paused_trigger(key: Key, schedule: Schedule, paused: PauseInfo) -> PausedTrigger:
    """Return the description of a paused schedule."""
    tenant, name = key
    is_automatic = paused.by in ("pause_after", "recovery")
    cause = f"automatically ({paused.reason})" if is_automatic else f"by {paused.by or 'an operator'}"
    return PausedTrigger(
        tenant,
        name,
        schedule.workflow,
        f"{trigger_text(name, schedule).title} was paused {cause}",
        f"thaiyyal-node {_kind_of(schedule)}s resume {shlex.quote(name)}",
        is_automatic,
    )


def trigger_owners(state: State, key: Key, schedule: Schedule) -> list[TriggerOwner]:
    """Return the owner of a schedule, and the users who started its running backfills."""
    tenant, name = key
    title, backfills = trigger_text(name, schedule).title, BACKFILLS.of(state)
    owners = []
    if not schedule.event:  # An event starts a run on behalf of its sender.
        advice = (
            f"save it again as another user: thaiyyal-node {_kind_of(schedule)}s set {shlex.quote(name)} FILE"
        )
        owners.append(TriggerOwner(tenant, schedule.workflow, schedule.changed_by, title, advice))
    for id in backfills.running:
        if id[:2] == key:
            advice = "cancel the backfill and start it again as another user"
            subject, what = backfills[id].by, f"backfill {id[2]} of {title}"
            owners.append(TriggerOwner(tenant, schedule.workflow, subject, what, advice))
    return owners
