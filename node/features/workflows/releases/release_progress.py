"""Advances and ends canary releases, for all commands that do so. Part of `apply`."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.resources.releases import SHARE_SCALE, CanaryRelease
from node.coordinator.state.resources.workflows import MoveAuthor, StoredWorkflow
from node.coordinator.state.state import State
from node.features.workflows.releases import canary_analysis

_STATUS_BY_ACTION = {
    canary_analysis.COMPLETE: "completed",
    canary_analysis.ROLL_BACK: "turned_back",
    canary_analysis.EXPIRE: "expired",
    "rollback": "rolled_back",
    canary_analysis.GIVE_WAY: "gave_way",
}


def advance_release(context: ApplyContext, key: str, release: CanaryRelease, author: MoveAuthor) -> None:
    """Move a release to its next step, or complete it after the last one."""
    if release.share == SHARE_SCALE:
        end_release(context, key, release, canary_analysis.COMPLETE, author, is_promoted=True)
        return
    release = replace(release, step=release.step + 1, since=context.now)
    store_release(context.state, key, release).record_move(
        release.label, canary_analysis.GROW, (release.old, release.new), author, context.now, release.share
    )


def end_release(
    context: ApplyContext,
    key: str,
    release: CanaryRelease,
    action: str,
    author: MoveAuthor,
    *,
    is_promoted: bool,
) -> None:
    """End a release. With `is_promoted`, the label moves to the new version."""
    outcome = ": ".join(filter(None, [author.by and f"by {author.by}", author.reason]))
    counted = canary_analysis.release_tallies(context.state, key, release)
    workflow = store_release(
        context.state,
        key,
        replace(
            release, status=_STATUS_BY_ACTION[action], ended_at=context.now, outcome=outcome, counted=counted
        ),
    )
    if is_promoted:
        workflow.move_label(release.label, release.new, action, author, context.now)
    else:
        if action != canary_analysis.GIVE_WAY:
            workflow.mark_rolled_back(release.label, release.new)
        workflow.record_move(release.label, action, (release.new, release.old), author, context.now)


def end_experiment(context: ApplyContext, key: str, workflow: StoredWorkflow, by: str, why: str) -> None:
    """End the workflow's running release if it is an optimizer experiment."""
    if (release := workflow.running) is not None and release.has_promise:
        end_release(context, key, release, canary_analysis.GIVE_WAY, MoveAuthor(by, why), is_promoted=False)


def store_release(state: State, key: str, release: CanaryRelease) -> StoredWorkflow:
    """Replace the workflow's release, and return the workflow."""
    workflow = state.workflows[key]
    workflow.release = release
    state.workflows[key] = workflow
    return workflow
