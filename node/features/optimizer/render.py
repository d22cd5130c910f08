"""Converts suggestions, experiment plans and simulation results to the types of `responses.py`.

Parsing a large definition is slow, so the functions that do it are called in a thread.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from typing import Final

from msgspec import Raw

from node.api.shared.analytics_query import AnalyticsResult
from node.errors import Conflict
from node.features.optimizer import responses
from node.features.optimizer.analysis import EXECUTIONS_MIN
from node.features.optimizer.patches import PatchInvalid, apply_edits
from node.features.optimizer.queries import ExperimentPlanView, SuggestionDetailView
from node.features.optimizer.rows import EXPERIMENT_TIMEOUT_S, SuggestionOutcome, suggestion_bytes_max
from node.features.optimizer.simulation.messages import SimulationResult
from node.features.optimizer.suggestion import DefinitionEdit
from node.features.optimizer.views import ExperimentView, SuggestionsView, SuggestionView
from node.language.versions.difference import change_to_json, diff_definitions
from node.language.versions.layout import as_json, parse_tree
from node.schema.json_fields import from_fields

_DAY_S: Final = 86_400
_CACHE_ENTRIES_MAX: Final = 200
_CHANGES_CACHE: Final[dict[tuple[bytes, tuple[DefinitionEdit, ...]], bytes]] = {}
"""Rendered changes by definition hash and edits. They are cached because the console polls every few seconds."""


def suggestions_object(view: SuggestionsView) -> responses.Suggestions:
    """Build the response that lists a workflow's suggestions."""
    auto, digest = view.auto, sha256(view.payload).digest()
    ended, hindered = ("", auto.note) if auto.on else (auto.note, "")
    return from_fields(
        responses.Suggestions,
        view,
        executions_min=EXECUTIONS_MIN,
        auto=from_fields(responses.SuggestionsAuto, auto, ended=ended, hindered=hindered),
        suggestions=[_suggestion(each, view.payload, digest) for each in view.suggestions],
        trying=view.trying and _experiment(view.trying),
        outcomes=list(map(_outcome, view.outcomes)),
    )


def suggestion_detail_object(id: str, view: SuggestionDetailView) -> responses.SuggestionInFull:
    """Build the response for one suggestion. Raises `Conflict`."""
    shown = _suggestion(view.suggestion, view.payload, sha256(view.payload).digest())
    return responses.SuggestionInFull(
        id, view.version, shown, Raw(view.payload), Raw(patched_definition(view))
    )


def patched_definition(view: SuggestionDetailView) -> bytes:
    """Return the definition with the suggestion applied. Raises `Conflict`."""
    try:
        return apply_edits(view.payload, view.suggestion.found.edits)
    except PatchInvalid as error:
        raise Conflict(
            f"suggestion {view.suggestion.number} does not apply to version {view.version}: {error}"
        ) from None


def _suggestion(view: SuggestionView, payload: bytes, digest: bytes) -> responses.Suggestion:
    found, evidence = view.found, view.found.evidence
    return from_fields(
        responses.Suggestion,
        view,
        found,
        changes=Raw(_changes(payload, digest, found.edits)),
        promise=from_fields(responses.SuggestionPromise, found.promise),
        evidence=from_fields(
            responses.SuggestionEvidence, evidence, version=view.of_version, rows=Raw(evidence.rows)
        ),
    )


def _changes(payload: bytes, digest: bytes, edits: tuple[DefinitionEdit, ...]) -> bytes:
    """Return the changes that the edits make, as a JSON list.

    The list is empty if the edits no longer apply, so that the other suggestions can still be listed.
    """
    if (cached := _CHANGES_CACHE.get((digest, edits))) is not None:
        return cached
    changes = b"[]"
    with suppress(PatchInvalid):
        new = parse_tree(apply_edits(payload, edits).decode())
        found = diff_definitions(parse_tree(payload.decode()), new)
        changes = as_json([*map(change_to_json, found)]).encode()
    if len(_CHANGES_CACHE) >= _CACHE_ENTRIES_MAX:
        _CHANGES_CACHE.clear()
    if len(changes) <= suggestion_bytes_max:
        _CHANGES_CACHE[digest, edits] = changes
    return changes


def _experiment(view: ExperimentView) -> responses.SuggestionsTrying:
    return from_fields(
        responses.SuggestionsTrying,
        view,
        from_version=view.old,
        to_version=view.new,
        started_at=view.since,
        started_by="" if view.is_auto else view.by,
        share=view.share / 100,
    )


def _outcome(outcome: SuggestionOutcome) -> responses.SuggestionOutcome:
    result = outcome.result
    measured = result.measured and from_fields(
        responses.SuggestionMeasured, result.measured, measure=outcome.promise.measure
    )
    return from_fields(
        responses.SuggestionOutcome, result, outcome, promised=outcome.promise.text, measured=measured
    )


def plan_object(view: ExperimentPlanView, *, is_started: bool) -> responses.SuggestionsPlan:
    """Build the response for a planned or started experiment."""
    per_day = view.rate * _DAY_S
    text = "the duration cannot be estimated, because nothing starts the workflow"
    if view.takes_s is not None:
        text = (
            f"it takes at least {_format_duration(view.takes_s)}, "
            f"at {per_day:,.{0 if per_day >= 10 else 1}f} executions a day"
        )
    return from_fields(
        responses.SuggestionsPlan,
        view,
        text=text,
        is_begun=is_started,
        steps=[share / 100 for share in view.shares],
        executions_a_day=per_day,
        gives_up_after_s=EXPERIMENT_TIMEOUT_S,
        trying=view.trying and _experiment(view.trying),
    )


def _format_duration(seconds: float) -> str:
    for size, unit in ((_DAY_S, "days"), (3600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds / size:,.0f} {unit}"
    return f"{seconds:.0f} s"


def what_if_object(id: str, version: int, found: AnalyticsResult[SimulationResult]) -> responses.WhatIf:
    """Build the response for a simulation."""
    outcome = found.value
    return from_fields(
        responses.WhatIf,
        outcome,
        id=id,
        version=version,
        off=outcome.replayed and outcome.off,
        prediction=outcome.prediction and from_fields(responses.WhatIfPrediction, outcome.prediction),
        freshness=found.freshness,
    )
