"""The response types of the optimizer's routes. `render.py` builds them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, Literal

from msgspec import Raw, Struct

from node.analytics_query import Freshness
from node.api.openapi.schema import ANY, TEXT, Json, object_of, ref
from node.features.optimizer.simulation.messages import (
    PredictionRange,
    SimulationStatistics,
    SimulationVerdict,
)
from node.features.optimizer.suggestion import OptimizerMetric
from node.features.optimizer.views import RuleTrackRecordView
from node.json_fields import (
    Count,
    Doc,
    Flattened,
    NullIfEmpty,
    Rounded,
    Schema,
    Seconds,
    Timestamp,
    schema_name,
)


@schema_name("SuggestionPromise")
class SuggestionPromise(Struct, frozen=True, kw_only=True):
    """The predicted improvement of one metric."""

    text: str
    measure: Annotated[OptimizerMetric, Doc("Of executions; less is better.")]
    step: Annotated[NullIfEmpty[str], Doc("The measure is of its attempts, summed for each execution.")]
    before: float
    low: Annotated[float, Doc("It will be from `low` to `high` in 90 of 100 cases.")]
    high: float
    share: Annotated[float, Doc("Of executions that it makes a difference to, from 0 to 1.")]


@schema_name("SuggestionEvidence")
class SuggestionEvidence(Struct, frozen=True, kw_only=True):
    """The data that supports a suggestion."""

    text: str
    version: Annotated[Count, Doc("Whose executions it is of; an earlier one, if another was kept since.")]
    sql: Annotated[str, Doc("`POST /v1/analytics/query` gives `rows` for it.")]
    columns: Annotated[Sequence[str], Doc("Their names.")]
    rows: Annotated[
        Raw, Schema(type="array", items={"type": "array", "items": ANY}), Doc("As they were at the look.")
    ]
    weight: Annotated[
        Count, Doc("Cases that speak for it. One that was declined comes back at twice as many.")
    ]


@schema_name("Suggestion")
class Suggestion(Struct, frozen=True, kw_only=True):
    """A proposed change, with its predicted effect and its evidence."""

    number: Annotated[Count, Doc("It stays while the suggestion is open.")]
    kind: Annotated[str, Doc("The rule that has found it.")]
    state: Annotated[Literal["open", "waiting", "trying"], Doc("`waiting`: to be tried after another.")]
    title: str
    steps: Annotated[Sequence[str], Doc("Those that it touches.")]
    changes: Annotated[
        Raw, Schema(type="array", items=ref("SuggestionChange")), Doc("As `workflows diff --json` has them.")
    ]
    promise: SuggestionPromise
    evidence: SuggestionEvidence
    assumes: Annotated[Sequence[str], Doc("What the promise rests on.")]
    could_differ: Annotated[Sequence[str], Doc("In results.")]
    costs: Annotated[Sequence[str], Doc("To others: more calls, more memory.")]
    needs_person: Annotated[NullIfEmpty[str], Doc("Why `auto` leaves it out; null: it may take it.")]
    found_at: Timestamp


class SuggestionInFull(Struct, frozen=True):
    """A suggestion, with the definition before and after its change."""

    id: str
    version: Count
    suggestion: Flattened[Suggestion]
    before: Annotated[Raw, Schema(type="object"), Doc("The definition of that version.")]
    after: Annotated[Raw, Schema(type="object"), Doc("The same with the change.")]


@schema_name("SuggestionsAuto")
class SuggestionsAuto(Struct, frozen=True, kw_only=True):
    """The status of auto mode."""

    on: bool
    by: Annotated[str, Doc("Who has switched it on.")]
    refused: Annotated[NullIfEmpty[str], Doc("Why it cannot be switched on.")]
    ended: Annotated[NullIfEmpty[str], Doc("Why it has gone off by itself.")]
    hindered: Annotated[NullIfEmpty[str], Doc("Why it is on, and does nothing for now.")]
    until: Annotated[NullIfEmpty[Timestamp], Doc("When the login that it acts for counts no more.")]


@schema_name("SuggestionsTrying")
class SuggestionsTrying(Struct, frozen=True, kw_only=True):
    """The running experiment."""

    numbers: Annotated[Sequence[Count], Doc("Of the suggestions in this release.")]
    waiting: Annotated[Sequence[Count], Doc("Those that are tried after it.")]
    from_version: Count
    to_version: Count
    started_at: Timestamp
    started_by: Annotated[str, Doc("Empty: `auto`.")]
    gives_up_at: Timestamp
    share: Annotated[float, Doc("Of the starts that the new version gets, in percent.")]
    waits_for: str


@schema_name("SuggestionMeasured")
class SuggestionMeasured(Struct, frozen=True, kw_only=True):
    """One metric of both versions over the same period."""

    measure: Annotated[OptimizerMetric, Doc("Of executions; less is better.")]
    old: Annotated[float, Doc("Of the old version; both are of the same hours.")]
    new: float
    low: Annotated[float, Doc("The difference, new less old, is from `low` to `high`.")]
    high: float
    old_executions: Count
    new_executions: Count


@schema_name("SuggestionOutcome")
class SuggestionOutcome(Struct, frozen=True, kw_only=True):
    """The result of a suggestion that was tried or declined."""

    number: Count
    kind: str
    title: str
    outcome: Annotated[str, Doc("`kept`, `declined`, or a word for how it has ended otherwise.")]
    text: Annotated[str, Doc("What was measured, or the reason.")]
    promised: str
    measured: Annotated[SuggestionMeasured | None, Doc("Null: too little was.")]
    version: Annotated[NullIfEmpty[Count], Doc("That has tried it.")]
    at: Timestamp
    by: Annotated[str, Doc("Empty: the cluster itself.")]


class Suggestions(Struct, frozen=True, kw_only=True):
    """The suggestions, experiment and history of one workflow."""

    id: str
    version: Annotated[Count, Doc("The version that the suggestions change.")]
    missing: Annotated[NullIfEmpty[str], Doc("What the cluster lacks for suggestions, and what to do.")]
    looked_at: Annotated[NullIfEmpty[Timestamp], Doc("Null: the rules have not looked at this version.")]
    is_stale: Annotated[bool, Doc("A look could find something else.")]
    executions: Annotated[Count, Doc("Of the version, that the last look has seen.")]
    executions_min: Annotated[Count, Doc("With fewer the rules do not look by themselves.")]
    problems: Annotated[Sequence[str], Doc("What the last look could not do.")]
    auto: SuggestionsAuto
    suggestions: Annotated[list[Suggestion], Doc("By their numbers.")]
    trying: Annotated[SuggestionsTrying | None, Doc("The release that tries some of them.")]
    outcomes: Annotated[list[SuggestionOutcome], Doc("What came of earlier ones, newest first.")]
    kinds: Annotated[
        list[RuleTrackRecordView],
        Doc(
            "How often the promises of a kind were kept in this tenant; one that is hidden is suggested no more."
        ),
    ]


class SuggestionsPlan(Struct, frozen=True, kw_only=True):
    """The releases that try some suggestions, and their duration."""

    id: str
    text: Annotated[str, Doc("For people: how long it takes.")]
    is_begun: Annotated[bool, Doc("False for a dry run.")]
    rounds: Annotated[
        Sequence[Annotated[Sequence[Count], Doc("Numbers.")]],
        Doc("One release for each; two that touch one step are in two."),
    ]
    steps: Annotated[list[float], Doc("Shares of each release, in percent.")]
    every_s: Seconds
    executions_a_day: Annotated[float, Rounded(3)]
    takes_s: Annotated[
        float | None, Rounded(3), Doc("All rounds, at that rate; null: nothing starts the workflow.")
    ]
    gives_up_after_s: Annotated[Seconds, Doc("For each round.")]
    warnings: Annotated[Sequence[str], Doc("Sentences for people.")]
    trying: Annotated[SuggestionsTrying | None, Doc("Null for a dry run.")]


@schema_name("WhatIfPrediction")
class WhatIfPrediction(Struct, frozen=True, kw_only=True):
    """The predicted durations under a scenario."""

    figures: SimulationStatistics
    p95_s: PredictionRange
    p99_s: PredictionRange
    mean_s: PredictionRange
    p95_gain_s: PredictionRange
    mean_gain_s: PredictionRange
    share: Annotated[float, Doc("Of executions whose duration changes by more than 5 %.")]


class WhatIf(Struct, frozen=True, kw_only=True):
    """The result of a simulation."""

    id: str
    version: Count
    verdict: Annotated[SimulationVerdict, Doc("All but `answered` promise nothing.")]
    text: Annotated[str, Doc("For people; without a prediction it says why.")]
    since: NullIfEmpty[Timestamp]
    until: NullIfEmpty[Timestamp]
    executions: Annotated[Count, Doc("That were replayed: the last ones of `executions_all`.")]
    executions_all: Count
    workers: Annotated[Count, Doc("That there were.")]
    slots: Annotated[Count, Doc("Of all of them together.")]
    recorded: Annotated[SimulationStatistics | None, Doc("What really happened.")]
    replayed: Annotated[SimulationStatistics | None, Doc("The same on paper, with nothing changed.")]
    off: Annotated[float | None, Doc("The replayed p95 over the recorded one, less 1.")]
    prediction: Annotated[WhatIfPrediction | None, Doc("On paper, with the change.")]
    never_ran: Annotated[Sequence[str], Doc("Steps that have no times.")]
    assumes: Annotated[Sequence[str], Doc("Sentences for people.")]
    freshness: Flattened[Freshness]


# Changes are cached as JSON texts, so no type renders them.
SCHEMAS: Final[dict[str, Json]] = {
    "SuggestionChange": object_of(
        {
            "kind": {"enum": ["added", "removed", "changed"]},
            "of": {"enum": ["workflow", "step", "edge"]},
            "name": {**TEXT, "description": "Of the step or the edge."},
            "field": {**TEXT, "description": "Dotted; empty: all of it."},
            "before": ANY,
            "after": ANY,
        },
        optional=("before", "after"),
    ),
}
