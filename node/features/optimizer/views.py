"""What people are shown of a workflow's suggestions. Made of the state alone: no tables are asked."""

from __future__ import annotations

import math
from functools import cache
from importlib.util import find_spec
from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.feature_levels import OPTIMIZING_LEVEL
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
    applied_from_folder_message,
    experiment_release,
    suggestions_row,
    track_record_of,
)
from node.features.optimizer.suggestion import RuleFinding
from node.tenants import name_of
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class SuggestionView(Struct, frozen=True, array_like=True):
    """`state`: open, waiting or trying. `of_version`: that which its evidence is of; an earlier one where another
    suggestion was kept since."""

    number: int
    state: str
    found: RuleFinding
    found_at: float
    of_version: int


class AutoModeView(Struct, frozen=True, array_like=True):
    """`refused`: why it cannot be switched on. `note`: why it has gone off by itself, or does nothing for now.
    `until` 0: it has no end."""

    on: bool
    by: str = ""
    refused: str = ""
    note: str = ""
    until: float = 0.0


class ExperimentView(Struct, frozen=True, array_like=True):
    """`new` 0: its release has not begun. `share`: of DRAWS. `by`: whose rights it has, also with `is_auto`."""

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
    """Of the tenant's last promises of this kind."""

    kind: str
    kept: int
    tried: int
    is_hidden: bool


class SuggestionsView(Struct, frozen=True, array_like=True):
    """`payload`: of `version`, which the suggestions are patches of. `looked_at` 0: not at this version. `missing`: why
    no look is possible; then it is not stale. `outcomes`: newest first."""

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
    """Raises NotFound."""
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
    """What the cluster lacks for suggestions; "": nothing."""
    try:
        leader.check_level(OPTIMIZING_LEVEL)
        optimizer_of(leader)
    except ThaiyyalError as error:
        return error.message
    if not _has_duckdb():
        return "suggestions need the tables of analytics, and the node that leads has no DuckDB: `pip install duckdb`"
    return ""


@cache
def _has_duckdb() -> bool:
    return find_spec("duckdb") is not None


def suggestion_view(row: WorkflowSuggestions, suggestion: Suggestion) -> SuggestionView:
    """One of this book."""
    state = "open"
    if row.trying is not None and suggestion.number in row.in_experiment:
        state = "trying" if suggestion.number in row.trying.rounds[0] else "waiting"
    return SuggestionView(suggestion.number, state, suggestion.found, suggestion.found_at, suggestion.version)


def experiment_view(leader: Coordinator, key: str) -> ExperimentView | None:
    """None: nothing is tried."""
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
    refused = applied_from_folder_message(name_of(key)[1]) if leader.state.workflows[key].applied else missing
    if row.auto is None:
        return AutoModeView(False, refused=refused, note=row.auto_ended)
    _, why, is_over = check_auto_mode(leader, key, row.auto)
    if is_over:
        return AutoModeView(False, refused=refused, note=why)
    until = delegation_expires_at(leader, row.auto.caller, row.auto.since)
    return AutoModeView(True, row.auto.caller.subject, refused, why, until if until < math.inf else 0.0)
