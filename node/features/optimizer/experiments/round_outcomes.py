"""What the moves of a label tell of a release that tries suggestions: when both versions got starts, how it ended."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.coordinator.run.releases import canary_analysis
from node.coordinator.state.resources.releases import SHARE_SCALE
from node.coordinator.state.resources.workflows import LabelHistoryEntry, StoredWorkflow
from node.features.optimizer import rows
from node.features.optimizer.experiments.analytics_queries import CanaryPeriod
from node.features.optimizer.rows import Experiment, SuggestionResult
from node.features.optimizer.state import EndExperimentRound
from thaiyyal.api.workflows.names import LIVE

_FINAL_ACTIONS: Final = (
    canary_analysis.COMPLETE,
    canary_analysis.ROLL_BACK,
    canary_analysis.EXPIRE,
    canary_analysis.GIVE_WAY,
    "rollback",
)


class ReleaseTimeline(NamedTuple):
    """`end`: None while it goes on, and where that move is forgotten."""

    periods: list[CanaryPeriod]
    end: LabelHistoryEntry | None


def release_timeline(workflow: StoredWorkflow, experiment: Experiment, until: float) -> ReleaseTimeline:
    """Nothing later than `until` is in its stretches."""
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
    """The same outcome for each of the round."""
    results = tuple(SuggestionResult(number, outcome, text) for number in experiment.rounds[0])
    return EndExperimentRound(key, experiment.release, results, action, by, continues)


def end_with_blame(
    key: str, experiment: Experiment, blamed: Mapping[int, SuggestionResult]
) -> EndExperimentRound:
    """It is turned back for these; the others of the round are open again."""
    text = f"it was tried together with suggestion {min(blamed)}, which was turned back"
    results = tuple(
        blamed.get(number) or SuggestionResult(number, rows.STOPPED, text) for number in experiment.rounds[0]
    )
    return EndExperimentRound(key, experiment.release, results, canary_analysis.ROLL_BACK, "", True)


def end_without_blame(
    key: str, experiment: Experiment, outcome: str, text: str, action: str
) -> EndExperimentRound:
    """For what tells of the version, and of no single suggestion. Several are open again, to be tried singly."""
    if len(experiment.rounds[0]) == 1:
        return end_with_outcome(key, experiment, outcome, text, action=action, continues=True)
    text = f"turned back together with others, and to be tried by itself: {text}"
    results = tuple(SuggestionResult(number, rows.STOPPED, text) for number in experiment.rounds[0])
    return EndExperimentRound(key, experiment.release, results, action, "", True, alone=True)


def end_after_release(
    key: str, workflow: StoredWorkflow, experiment: Experiment, end: LabelHistoryEntry | None
) -> EndExperimentRound | None:
    """Of a release that has ended. None: its version is live, and the tables have yet to say what it brings."""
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
    return end_with_outcome(key, experiment, rows.STOPPED, why or "another version has become live", by=by)
