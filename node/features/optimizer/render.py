"""Renders suggestions, experiment plans and simulation results as the JSON that `schemas.py` describes.

Parsing a large definition is slow, so the functions that do it are called in a thread.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from typing import Any, Final

import msgspec
from msgspec import Raw

from node.analytics_query import AnalyticsResult
from node.api.responses.render import time_text
from node.api.shared.analytics import freshness_object
from node.errors import Conflict
from node.features.optimizer.analysis import EXECUTIONS_MIN
from node.features.optimizer.patches import PatchInvalid, apply_edits
from node.features.optimizer.queries import ExperimentPlanView, SuggestionDetailView
from node.features.optimizer.rows import EXPERIMENT_TIMEOUT_S, SuggestionOutcome, suggestion_bytes_max
from node.features.optimizer.simulation.messages import SimulationResult
from node.features.optimizer.suggestion import DefinitionEdit
from node.features.optimizer.views import ExperimentView, SuggestionsView, SuggestionView
from node.language.versions.difference import change_to_json, diff_definitions
from node.language.versions.layout import as_json, parse_tree

Json = dict[str, Any]

_DAY_S: Final = 86_400
_CACHE_ENTRIES_MAX: Final = 200
_CHANGES_CACHE: Final[dict[tuple[bytes, tuple[DefinitionEdit, ...]], bytes]] = {}
"""Rendered changes by definition hash and edits. They are cached because the console polls every few seconds."""


def suggestions_object(view: SuggestionsView) -> Json:
    """Return the JSON for the "Suggestions" schema."""
    auto, digest = view.auto, sha256(view.payload).digest()
    return {
        "id": view.id,
        "version": view.version,
        "missing": view.missing or None,
        "looked_at": time_text(view.looked_at) if view.looked_at else None,
        "is_stale": view.is_stale,
        "executions": view.executions,
        "executions_min": EXECUTIONS_MIN,
        "problems": view.problems,
        "auto": {
            "on": auto.on,
            "by": auto.by,
            "refused": auto.refused or None,
            "ended": None if auto.on else auto.note or None,
            "hindered": (auto.note or None) if auto.on else None,
            "until": time_text(auto.until) if auto.until else None,
        },
        "suggestions": [_suggestion(each, view.payload, digest) for each in view.suggestions],
        "trying": view.trying and _experiment(view.trying),
        "outcomes": list(map(_outcome, view.outcomes)),
        "kinds": list(map(msgspec.structs.asdict, view.kinds)),
    }


def suggestion_detail_object(id: str, view: SuggestionDetailView) -> Json:
    """Return the JSON for the "SuggestionInFull" schema. Raises `Conflict`."""
    shown = _suggestion(view.suggestion, view.payload, sha256(view.payload).digest())
    return {
        "id": id,
        "version": view.version,
        **shown,
        "before": Raw(view.payload),
        "after": Raw(patched_definition(view)),
    }


def patched_definition(view: SuggestionDetailView) -> bytes:
    """Return the definition with the suggestion applied. Raises `Conflict`."""
    try:
        return apply_edits(view.payload, view.suggestion.found.edits)
    except PatchInvalid as error:
        raise Conflict(
            f"suggestion {view.suggestion.number} does not fit version {view.version}: {error}"
        ) from None


def _suggestion(view: SuggestionView, payload: bytes, digest: bytes) -> Json:
    found, evidence = view.found, view.found.evidence
    return {
        "number": view.number,
        "kind": found.kind,
        "state": view.state,
        "title": found.title,
        "steps": found.steps,
        "changes": Raw(_changes(payload, digest, found.edits)),
        "promise": {**msgspec.structs.asdict(found.promise), "step": found.promise.step or None},
        "evidence": {
            "text": evidence.text,
            "version": view.of_version,
            "sql": evidence.sql,
            "columns": evidence.columns,
            "rows": Raw(evidence.rows),
            "weight": evidence.weight,
        },
        "assumes": found.assumes,
        "could_differ": found.could_differ,
        "costs": found.costs,
        "needs_person": found.needs_person or None,
        "found_at": time_text(view.found_at),
    }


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


def _experiment(view: ExperimentView) -> Json:
    return {
        "numbers": view.numbers,
        "waiting": view.waiting,
        "from_version": view.old,
        "to_version": view.new,
        "started_at": time_text(view.since),
        "started_by": "" if view.is_auto else view.by,
        "gives_up_at": time_text(view.gives_up_at),
        "share": view.share / 100,
        "waits_for": view.waits_for,
    }


def _outcome(outcome: SuggestionOutcome) -> Json:
    result = outcome.result
    return {
        "number": result.number,
        "kind": outcome.kind,
        "title": outcome.title,
        "outcome": result.outcome,
        "text": result.text,
        "promised": outcome.promise.text,
        "measured": result.measured
        and {"measure": outcome.promise.measure, **msgspec.structs.asdict(result.measured)},
        "version": outcome.version or None,
        "at": time_text(outcome.at),
        "by": outcome.by,
    }


def plan_object(view: ExperimentPlanView, *, is_started: bool) -> Json:
    """Return the JSON for the "SuggestionsPlan" schema."""
    per_day = view.rate * _DAY_S
    text = "nobody can say how long it takes: nothing starts the workflow"
    if view.takes_s is not None:
        text = (
            f"it takes at least {_format_duration(view.takes_s)}, "
            f"at {per_day:,.{0 if per_day >= 10 else 1}f} executions a day"
        )
    return {
        "id": view.id,
        "text": text,
        "is_begun": is_started,
        "rounds": view.rounds,
        "steps": [share / 100 for share in view.shares],
        "every_s": view.every_s,
        "executions_a_day": round(per_day, 3),
        "takes_s": view.takes_s and round(view.takes_s, 3),
        "gives_up_after_s": EXPERIMENT_TIMEOUT_S,
        "warnings": view.warnings,
        "trying": view.trying and _experiment(view.trying),
    }


def _format_duration(seconds: float) -> str:
    for size, unit in ((_DAY_S, "days"), (3600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds / size:,.0f} {unit}"
    return f"{seconds:.0f} s"


def what_if_object(id: str, version: int, found: AnalyticsResult[SimulationResult]) -> Json:
    """Return the JSON for the "WhatIf" schema."""
    outcome = found.value
    return {
        "id": id,
        "version": version,
        "verdict": outcome.verdict,
        "text": outcome.text,
        "since": time_text(outcome.since) if outcome.since else None,
        "until": time_text(outcome.until) if outcome.until else None,
        "executions": outcome.executions,
        "executions_all": outcome.executions_all,
        "workers": outcome.workers,
        "slots": outcome.slots,
        "recorded": outcome.recorded,
        "replayed": outcome.replayed,
        "off": outcome.replayed and outcome.off,
        "prediction": outcome.prediction,
        "never_ran": outcome.never_ran,
        "assumes": outcome.assumes,
        **freshness_object(found.freshness),
    }
