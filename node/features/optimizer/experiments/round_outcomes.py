"""Reconstructs an experiment's release from the label history, and builds the commands that end a round."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.coordinator.state.resources.releases import SHARE_SCALE
from node.coordinator.state.resources.workflows import LabelHistoryEntry, StoredWorkflow
from node.features.optimizer import rows
from node.features.optimizer.experiments.analytics_queries import CanaryPeriod
from node.features.optimizer.rows import Experiment, SuggestionResult
from node.features.optimizer.state import EndExperimentRound
from node.features.workflows.releases import canary_analysis
from thaiyyal.api.workflows.names import LIVE

_FINAL_ACTIONS: Final = (
    canary_analysis.COMPLETE,
    canary_analysis.ROLL_BACK,
    canary_analysis.EXPIRE,
    canary_analysis.GIVE_WAY,
    "rollback",
)


class ReleaseTimeline(NamedTuple):
    """The periods in which both versions got starts, and the label move that ended the release.

    `end` is None while the release is running, or if that move is no longer stored.
    """

    periods: list[CanaryPeriod]
    end: LabelHistoryEntry | None


def release_timeline(workflow: StoredWorkflow, experiment: Experiment, until: float) -> ReleaseTimeline:
    """Return the timeline of the experiment's release. Its periods are cut off at `until`."""
    moves = [each for each in workflow.moves if each.number > experiment.release and each.label == LIVE]
    end = next((each for each in moves if each.action in _FINAL_ACTIONS), None)
    grown = [
        each
        for each in moves
        if each.action == canary_analysis.GROW and (end is None or each.number < end.number)
    ]
    steps = [(experiment.since, experiment.terms.shares[0]), *((each.at, each.share) for each in grown)]
    ends = [*(each.at for each in grown), until if end is None else end.at]
    periods = [
        CanaryPeriod(since, min(over, until), share / SHARE_SCALE)
        for (since, share), over in zip(steps, ends, strict=True)
        if share < SHARE_SCALE and since < until
    ]
    return ReleaseTimeline(periods, end)


def end_with_outcome(
    key: str,
    experiment: Experiment,
    outcome: str,
    text: str,
    *,
    action: str = "",
    by: str = "",
    continues: bool = False,
) -> EndExperimentRound:
    """Return a command that gives every suggestion of the round the same outcome."""
    results = tuple(SuggestionResult(number, outcome, text) for number in experiment.rounds[0])
    return EndExperimentRound(key, experiment.release, results, action, by, continues)


def end_with_blame(
    key: str, experiment: Experiment, blamed: Mapping[int, SuggestionResult]
) -> EndExperimentRound:
    """Return a command that rolls back because of the `blamed` suggestions, and reopens the others."""
    text = f"it was tried together with suggestion {min(blamed)}, which was rolled back"
    results = tuple(
        blamed.get(number) or SuggestionResult(number, rows.STOPPED, text) for number in experiment.rounds[0]
    )
    return EndExperimentRound(key, experiment.release, results, canary_analysis.ROLL_BACK, "", True)


def end_without_blame(
    key: str, experiment: Experiment, outcome: str, text: str, action: str
) -> EndExperimentRound:
    """Return a command for a failure of the whole version that points to no single suggestion.

    If the round has several suggestions, they are reopened to be tried separately.
    """
    if len(experiment.rounds[0]) == 1:
        return end_with_outcome(key, experiment, outcome, text, action=action, continues=True)
    text = f"rolled back together with other suggestions, and will be tried separately: {text}"
    results = tuple(SuggestionResult(number, rows.STOPPED, text) for number in experiment.rounds[0])
    return EndExperimentRound(key, experiment.release, results, action, "", True, alone=True)


def end_after_release(
    key: str, workflow: StoredWorkflow, experiment: Experiment, end: LabelHistoryEntry | None
) -> EndExperimentRound | None:
    """Return the command for a release that has already ended.

    The result is None if the version is live but its effect has not been measured yet.
    """
    action, by, why = ("", "", "") if end is None else (end.action, end.mover.by, end.mover.reason)
    if action == canary_analysis.ROLL_BACK:
        return end_without_blame(key, experiment, rows.CANARY_FAILED, why, "")
    if action == "rollback":
        return end_with_outcome(key, experiment, rows.ROLLED_BACK, why or "it was rolled back", by=by)
    if action == canary_analysis.COMPLETE or workflow.current.version == experiment.new:
        return (
            EndExperimentRound(key, experiment.release, experiment.proven, "", by, True)
            if experiment.proven
            else None
        )
    if action == canary_analysis.EXPIRE:
        return end_with_outcome(key, experiment, rows.GAVE_UP, why, continues=True)
    return end_with_outcome(key, experiment, rows.STOPPED, why or "another version became live", by=by)
