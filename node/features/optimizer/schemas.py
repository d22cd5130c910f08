"""OpenAPI schemas of the optimizer's responses."""

from __future__ import annotations

from typing import Final, get_args

from node.api.openapi.schema import (
    ANY,
    COUNT,
    COUNT_OR_NULL,
    SECONDS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.api.shared.analytics import FRESHNESS_PROPERTIES
from node.features.optimizer.simulation.messages import SimulationVerdict
from node.features.optimizer.suggestion import OptimizerMetric

_NUMBER: Final[Json] = {"type": "number"}
_NUMBER_OR_NULL: Final[Json] = {"type": ["number", "null"]}
_FLAG: Final[Json] = {"type": "boolean"}


def _described(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


def _array(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


def _or_null(name: str, description: str) -> Json:
    return {"anyOf": [ref(name), {"type": "null"}], "description": description}


_MEASURE: Final = _described({"enum": list(get_args(OptimizerMetric))}, "Of executions; less is better.")
_SUGGESTION: Final[dict[str, Json]] = {
    "number": _described(COUNT, "It stays while the suggestion is open."),
    "kind": _described(TEXT, "The rule that has found it."),
    "state": _described({"enum": ["open", "waiting", "trying"]}, "`waiting`: to be tried after another."),
    "title": TEXT,
    "steps": _array(TEXT, "Those that it touches."),
    "changes": _array(ref("SuggestionChange"), "As `workflows diff --json` has them."),
    "promise": ref("SuggestionPromise"),
    "evidence": ref("SuggestionEvidence"),
    "assumes": _array(TEXT, "What the promise rests on."),
    "could_differ": _array(TEXT, "In results."),
    "costs": _array(TEXT, "To others: more calls, more memory."),
    "needs_person": _described(TEXT_OR_NULL, "Why `auto` leaves it out; null: it may take it."),
    "found_at": TIME,
}

SCHEMAS: Final[dict[str, Json]] = {
    "Suggestions": object_of(
        {
            "id": TEXT,
            "version": _described(COUNT, "The version that the suggestions change."),
            "missing": _described(TEXT_OR_NULL, "What the cluster lacks for suggestions, and what to do."),
            "looked_at": _described(TIME_OR_NULL, "Null: the rules have not looked at this version."),
            "is_stale": _described(_FLAG, "A look could find something else."),
            "executions": _described(COUNT, "Of the version, that the last look has seen."),
            "executions_min": _described(COUNT, "With fewer the rules do not look by themselves."),
            "problems": _array(TEXT, "What the last look could not do."),
            "auto": ref("SuggestionsAuto"),
            "suggestions": _array(ref("Suggestion"), "By their numbers."),
            "trying": _or_null("SuggestionsTrying", "The release that tries some of them."),
            "outcomes": _array(ref("SuggestionOutcome"), "What came of earlier ones, newest first."),
            "kinds": _array(
                object_of({"kind": TEXT, "tried": COUNT, "kept": COUNT, "is_hidden": _FLAG}),
                "How often the promises of a kind were kept in this tenant; one that is hidden is suggested no more.",
            ),
        }
    ),
    "SuggestionsAuto": object_of(
        {
            "on": _FLAG,
            "by": _described(TEXT, "Who has switched it on."),
            "refused": _described(TEXT_OR_NULL, "Why it cannot be switched on."),
            "ended": _described(TEXT_OR_NULL, "Why it has gone off by itself."),
            "hindered": _described(TEXT_OR_NULL, "Why it is on, and does nothing for now."),
            "until": _described(TIME_OR_NULL, "When the login that it acts for counts no more."),
        }
    ),
    "Suggestion": object_of(_SUGGESTION),
    "SuggestionInFull": object_of(
        {
            "id": TEXT,
            "version": COUNT,
            **_SUGGESTION,
            "before": _described({"type": "object"}, "The definition of that version."),
            "after": _described({"type": "object"}, "The same with the change."),
        }
    ),
    "SuggestionChange": object_of(
        {
            "kind": {"enum": ["added", "removed", "changed"]},
            "of": {"enum": ["workflow", "step", "edge"]},
            "name": _described(TEXT, "Of the step or the edge."),
            "field": _described(TEXT, "Dotted; empty: all of it."),
            "before": ANY,
            "after": ANY,
        },
        optional=("before", "after"),
    ),
    "SuggestionPromise": object_of(
        {
            "text": TEXT,
            "measure": _MEASURE,
            "step": _described(TEXT_OR_NULL, "The measure is of its attempts, summed for each execution."),
            "before": _NUMBER,
            "low": _described(_NUMBER, "It will be from `low` to `high` in 90 of 100 cases."),
            "high": _NUMBER,
            "share": _described(_NUMBER, "Of executions that it makes a difference to, from 0 to 1."),
        }
    ),
    "SuggestionEvidence": object_of(
        {
            "text": TEXT,
            "version": _described(
                COUNT, "Whose executions it is of; an earlier one, if another was kept since."
            ),
            "sql": _described(TEXT, "`POST /v1/analytics/query` gives `rows` for it."),
            "columns": _array(TEXT, "Their names."),
            "rows": _array({"type": "array", "items": ANY}, "As they were at the look."),
            "weight": _described(
                COUNT, "Cases that speak for it. One that was declined comes back at twice as many."
            ),
        }
    ),
    "SuggestionsTrying": object_of(
        {
            "numbers": _array(COUNT, "Of the suggestions in this release."),
            "waiting": _array(COUNT, "Those that are tried after it."),
            "from_version": COUNT,
            "to_version": COUNT,
            "started_at": TIME,
            "started_by": _described(TEXT, "Empty: `auto`."),
            "gives_up_at": TIME,
            "share": _described(_NUMBER, "Of the starts that the new version gets, in percent."),
            "waits_for": TEXT,
        }
    ),
    "SuggestionOutcome": object_of(
        {
            "number": COUNT,
            "kind": TEXT,
            "title": TEXT,
            "outcome": _described(TEXT, "`kept`, `declined`, or a word for how it has ended otherwise."),
            "text": _described(TEXT, "What was measured, or the reason."),
            "promised": TEXT,
            "measured": _or_null("SuggestionMeasured", "Null: too little was."),
            "version": _described(COUNT_OR_NULL, "That has tried it."),
            "at": TIME,
            "by": _described(TEXT, "Empty: the cluster itself."),
        }
    ),
    "SuggestionMeasured": object_of(
        {
            "measure": _MEASURE,
            "old": _described(_NUMBER, "Of the old version; both are of the same hours."),
            "new": _NUMBER,
            "low": _described(_NUMBER, "The difference, new less old, is from `low` to `high`."),
            "high": _NUMBER,
            "old_executions": COUNT,
            "new_executions": COUNT,
        }
    ),
    "SuggestionsPlan": object_of(
        {
            "id": TEXT,
            "text": _described(TEXT, "For people: how long it takes."),
            "is_begun": _described(_FLAG, "False for a dry run."),
            "rounds": _array(
                _array(COUNT, "Numbers."), "One release for each; two that touch one step are in two."
            ),
            "steps": _array(_NUMBER, "Shares of each release, in percent."),
            "every_s": SECONDS,
            "executions_a_day": _NUMBER,
            "takes_s": _described(
                _NUMBER_OR_NULL, "All rounds, at that rate; null: nothing starts the workflow."
            ),
            "gives_up_after_s": _described(SECONDS, "For each round."),
            "warnings": _array(TEXT, "Sentences for people."),
            "trying": _or_null("SuggestionsTrying", "Null for a dry run."),
        }
    ),
    "WhatIf": object_of(
        {
            "id": TEXT,
            "version": COUNT,
            "verdict": _described(
                {"enum": list(get_args(SimulationVerdict))}, "All but `answered` promise nothing."
            ),
            "text": _described(TEXT, "For people; without a prediction it says why."),
            "since": TIME_OR_NULL,
            "until": TIME_OR_NULL,
            "executions": _described(COUNT, "That were replayed: the last ones of `executions_all`."),
            "executions_all": COUNT,
            "workers": _described(COUNT, "That there were."),
            "slots": _described(COUNT, "Of all of them together."),
            "recorded": _or_null("WhatIfFigures", "What really happened."),
            "replayed": _or_null("WhatIfFigures", "The same on paper, with nothing changed."),
            "off": _described(_NUMBER_OR_NULL, "The replayed p95 over the recorded one, less 1."),
            "prediction": _or_null("WhatIfPrediction", "On paper, with the change."),
            "never_ran": _array(TEXT, "Steps that have no times."),
            "assumes": _array(TEXT, "Sentences for people."),
            **FRESHNESS_PROPERTIES,
        }
    ),
    "WhatIfFigures": object_of(
        {
            **dict.fromkeys(("p50_s", "p95_s", "p99_s", "mean_s"), SECONDS),
            "failed": _described(_NUMBER, "The share of executions, from 0 to 1."),
            "attempts": _described(_NUMBER, "Of steps, for each execution."),
        }
    ),
    "WhatIfPrediction": object_of(
        {
            "figures": ref("WhatIfFigures"),
            **dict.fromkeys(("p95_s", "p99_s", "mean_s", "p95_gain_s", "mean_gain_s"), ref("WhatIfRange")),
            "share": _described(_NUMBER, "Of executions whose duration changes by more than 5 %."),
        }
    ),
    "WhatIfRange": object_of(
        {
            "likely": _NUMBER,
            "low": _described(_NUMBER, "It is from `low` to `high` in 90 of 100 cases."),
            "high": _NUMBER,
        }
    ),
}
