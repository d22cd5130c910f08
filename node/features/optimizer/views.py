"""Builds the user-facing views of a workflow's suggestions from the state, without analytics queries."""

from __future__ import annotations

import math
from functools import cache
from importlib.util import find_spec
from typing import TYPE_CHECKING, Annotated

from msgspec import Struct

from node.authorization.tenants import name_of
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.resources.releases import SHARE_SCALE
from node.errors import ThaiyyalError
from node.features.optimizer.analysis import is_stale
from node.features.optimizer.experiments.delegation import check_auto_mode, delegation_expires_at
from node.features.optimizer.manager import optimizer_of
from node.features.optimizer.rows import (
    EXPERIMENT_TIMEOUT_S,
    Suggestion,
    SuggestionOutcome,
    WorkflowSuggestions,
)
from node.features.optimizer.state import (
    experiment_release,
    suggestions_row,
    track_record_of,
    why_not_automatic,
)
from node.features.optimizer.suggestion import RuleFinding
from node.schema.json_fields import After, Count
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class SuggestionView(Struct, frozen=True, array_like=True):
    """One suggestion, whose `state` is `open`, `waiting` or `trying`.

    `of_version` is the version that the evidence comes from. It is an earlier version if another suggestion has been
    adopted since.
    """

    number: int
    state: str
    found: RuleFinding
    found_at: float
    of_version: int


class AutoModeView(Struct, frozen=True, array_like=True):
    """The status of auto mode.

    `refused` says why it cannot be turned on. `note` says why it was turned off automatically, or is idle for now.
    `until` is 0 if it does not expire.
    """

    on: bool
    by: str = ""
    refused: str = ""
    note: str = ""
    until: float = 0.0


class ExperimentView(Struct, frozen=True, array_like=True):
    """The status of an experiment.

    `new` is 0 until the release starts. `share` is out of `SHARE_SCALE`. `by` is the user whose permissions are used,
    in auto mode too.
    """

    numbers: tuple[int, ...]
    waiting: tuple[int, ...]
    old: int
    new: int
    since: float
    by: str
    is_auto: bool
    gives_up_at: float
    share: int
    waits_for: str


class RuleTrackRecordView(Struct, frozen=True, array_like=True):
    """A summary of one rule's recent results in the tenant."""

    kind: str
    kept: Annotated[Count, After("tried")]
    tried: Count
    is_hidden: bool


class SuggestionsView(Struct, frozen=True, array_like=True):
    """The suggestions, experiment and history of one workflow.

    `payload` is the definition of `version`, which the suggestions patch. `looked_at` is 0 if that version has not been
    analyzed. `missing` says why no analysis is possible; `is_stale` is then false. `outcomes` is newest first.
    """

    id: str
    version: int
    payload: Plain
    looked_at: float
    is_stale: bool
    executions: int
    problems: tuple[str, ...]
    missing: str
    auto: AutoModeView
    suggestions: list[SuggestionView]
    trying: ExperimentView | None
    outcomes: list[SuggestionOutcome]
    kinds: list[RuleTrackRecordView]


def suggestions_view(leader: Coordinator, key: str) -> SuggestionsView:
    """Return the view of a workflow's suggestions. Raises `NotFound`."""
    state, now, id = leader.state, leader.cluster_clock.now(), name_of(key)[1]
    live = find_registered(state, *name_of(key)).current
    row, record, missing = (
        suggestions_row(state, key),
        track_record_of(state, key),
        unavailable_reason(leader),
    )
    is_analyzed = row.seen.version == live.version
    shown = [
        suggestion_view(row, each)
        for each in (row.suggestions if is_analyzed else ())
        if each.number in row.in_experiment or not record.hides(each.found.kind, now)
    ]
    kinds = [
        RuleTrackRecordView(kind, *record.counts(kind, now), record.hides(kind, now))
        for kind in sorted(record.kinds)
    ]
    return SuggestionsView(
        id,
        live.version,
        state.definitions[live.plan].payload,
        row.looked_at if is_analyzed else 0.0,
        not missing and is_stale(state, key, now),
        row.seen.executions if is_analyzed else 0,
        row.seen.problems if is_analyzed else (),
        missing,
        _auto_view(leader, key, missing),
        shown,
        experiment_view(leader, key),
        list(reversed(row.outcomes)),
        [each for each in kinds if each.tried],
    )


def unavailable_reason(leader: Coordinator) -> str:
    """Return why the cluster cannot make suggestions, or an empty string if it can."""
    try:
        optimizer_of(leader)
    except ThaiyyalError as error:
        return error.message
    if not _has_duckdb():
        return (
            "suggestions require the analytics tables, but DuckDB is not installed on the leader: `pip "
            "install duckdb`"
        )
    return ""


@cache
def _has_duckdb() -> bool:
    return find_spec("duckdb") is not None


def suggestion_view(row: WorkflowSuggestions, suggestion: Suggestion) -> SuggestionView:
    """Return the view of one of the row's suggestions."""
    state = "open"
    if row.trying is not None and suggestion.number in row.in_experiment:
        state = "trying" if suggestion.number in row.trying.rounds[0] else "waiting"
    return SuggestionView(suggestion.number, state, suggestion.found, suggestion.found_at, suggestion.version)


def experiment_view(leader: Coordinator, key: str) -> ExperimentView | None:
    """Return the view of the workflow's experiment, or None if it has none."""
    if (experiment := suggestions_row(leader.state, key).trying) is None:
        return None
    workflow = leader.state.workflows[key]
    release = experiment_release(workflow, experiment)
    return ExperimentView(
        experiment.rounds[0],
        tuple(number for each in experiment.rounds[1:] for number in each),
        experiment.old or workflow.current.version,
        experiment.new,
        experiment.since,
        experiment.caller.subject,
        experiment.is_auto,
        experiment.since + EXPERIMENT_TIMEOUT_S,
        release.share if release is not None else SHARE_SCALE * (workflow.current.version == experiment.new),
        optimizer_of(leader).monitor.waits_for(key, experiment),
    )


def _auto_view(leader: Coordinator, key: str, missing: str) -> AutoModeView:
    row = suggestions_row(leader.state, key)
    refused = why_not_automatic(leader.state, key) or missing
    if row.auto is None:
        return AutoModeView(False, refused=refused, note=row.auto_ended)
    _, why, is_over = check_auto_mode(leader, key, row.auto)
    if is_over:
        return AutoModeView(False, refused=refused, note=why)
    until = delegation_expires_at(leader, row.auto.caller, row.auto.since)
    return AutoModeView(True, row.auto.caller.subject, refused, why, until if until < math.inf else 0.0)
