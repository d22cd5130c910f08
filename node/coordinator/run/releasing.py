"""How a release takes its steps and ends, whichever command leads to that. Part of `apply`."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run import judge
from node.coordinator.state.moment import Moment
from node.coordinator.state.releases import DRAWS, Release
from node.coordinator.state.state import State
from node.coordinator.state.workflows import Mover, Workflow

_ENDS = {
    judge.COMPLETE: "completed",
    judge.TURN_BACK: "turned_back",
    judge.EXPIRE: "expired",
    "rollback": "rolled_back",
    judge.GIVE_WAY: "gave_way",
}


def go_on(at: Moment, key: str, release: Release, mover: Mover) -> None:
    """To its next step; behind the last one it completes."""
    if release.share == DRAWS:
        end(at, key, release, judge.COMPLETE, mover, is_taken=True)
        return
    release = replace(release, step=release.step + 1, since=at.now)
    put(at.state, key, release).tell(
        release.label, judge.GROW, (release.old, release.new), mover, at.now, release.share
    )


def end(at: Moment, key: str, release: Release, action: str, mover: Mover, *, is_taken: bool) -> None:
    """`is_taken`: the label stays with the new version."""
    outcome = ": ".join(filter(None, [mover.by and f"by {mover.by}", mover.reason]))
    counted = judge.counted(at.state, key, release)
    workflow = put(
        at.state,
        key,
        replace(release, status=_ENDS[action], ended_at=at.now, outcome=outcome, counted=counted),
    )
    if is_taken:
        workflow.point(release.label, release.new, action, mover, at.now)
    else:
        if action != judge.GIVE_WAY:
            workflow.turn_back(release.label, release.new)
        workflow.tell(release.label, action, (release.new, release.old), mover, at.now)


def give_way(at: Moment, key: str, workflow: Workflow, by: str, why: str) -> None:
    """Ends the release under way, if it has a promise."""
    if (release := workflow.running) is not None and release.has_promise:
        end(at, key, release, judge.GIVE_WAY, Mover(by, why), is_taken=False)


def put(state: State, key: str, release: Release) -> Workflow:
    """In the place of the workflow's release."""
    workflow = state.workflows[key]
    workflow.release = release
    state.workflows[key] = workflow
    return workflow
