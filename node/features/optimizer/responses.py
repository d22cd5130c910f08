"""The response types of the optimizer's routes. `render.py` builds them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, Literal

from msgspec import Raw, Struct

from node.api.openapi.schema import ANY, TEXT, Json, object_of, ref
from node.api.shared.analytics_query import Freshness
from node.features.optimizer.simulation.messages import (
    PredictionRange,
    SimulationStatistics,
    SimulationVerdict,
)
from node.features.optimizer.suggestion import OptimizerMetric
from node.features.optimizer.views import RuleTrackRecordView
from node.schema.json_fields import (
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
    measure: Annotated[OptimizerMetric, Doc("The execution metric. Lower is better.")]
    step: Annotated[
        NullIfEmpty[str], Doc("If set, the metric covers this step's attempts, summed per execution.")
    ]
    before: float
    low: Annotated[float, Doc("Lower bound of the 90% confidence interval, from `low` to `high`.")]
    high: float
    share: Annotated[float, Doc("The fraction of executions that the change affects, from 0 to 1.")]


@schema_name("SuggestionEvidence")
class SuggestionEvidence(Struct, frozen=True, kw_only=True):
    """The data that supports a suggestion."""

    text: str
    version: Annotated[
        Count,
        Doc(
            "The version whose executions were analyzed. It is an earlier version if another suggestion has "
            "been adopted since."
        ),
    ]
    sql: Annotated[str, Doc("A query for `POST /v1/analytics/query` that reproduces `rows`.")]
    columns: Annotated[Sequence[str], Doc("The column names of `rows`.")]
    rows: Annotated[
        Raw,
        Schema(type="array", items={"type": "array", "items": ANY}),
        Doc("The query's result at the time of the analysis."),
    ]
    weight: Annotated[
        Count, Doc("Number of supporting cases. A declined suggestion returns when this has doubled.")
    ]


@schema_name("Suggestion")
class Suggestion(Struct, frozen=True, kw_only=True):
    """A proposed change, with its predicted effect and its evidence."""

    number: Annotated[Count, Doc("The suggestion's number, which is stable while it is open.")]
    kind: Annotated[str, Doc("The rule that found the suggestion.")]
    state: Annotated[
        Literal["open", "waiting", "trying"],
        Doc("`waiting` means that it will be tried after another suggestion."),
    ]
    title: str
    steps: Annotated[Sequence[str], Doc("The steps that the suggestion affects.")]
    changes: Annotated[
        Raw,
        Schema(type="array", items=ref("SuggestionChange")),
        Doc("The changes, in the format of `workflows diff --json`."),
    ]
    promise: SuggestionPromise
    evidence: SuggestionEvidence
    assumes: Annotated[Sequence[str], Doc("The assumptions behind the prediction.")]
    could_differ: Annotated[Sequence[str], Doc("Ways in which results could differ.")]
    costs: Annotated[Sequence[str], Doc("Side effects, such as more calls or more memory.")]
    needs_person: Annotated[
        NullIfEmpty[str], Doc("Why `auto` skips this suggestion; null if `auto` may apply it.")
    ]
    found_at: Timestamp


class SuggestionInFull(Struct, frozen=True):
    """A suggestion, with the definition before and after its change."""

    id: str
    version: Count
    suggestion: Flattened[Suggestion]
    before: Annotated[Raw, Schema(type="object"), Doc("The definition before the change.")]
    after: Annotated[Raw, Schema(type="object"), Doc("The definition with the change applied.")]


@schema_name("SuggestionsAuto")
class SuggestionsAuto(Struct, frozen=True, kw_only=True):
    """The status of auto mode."""

    on: bool
    by: Annotated[str, Doc("Who enabled auto mode.")]
    refused: Annotated[NullIfEmpty[str], Doc("Why auto mode cannot be enabled.")]
    ended: Annotated[NullIfEmpty[str], Doc("Why auto mode was turned off automatically.")]
    hindered: Annotated[NullIfEmpty[str], Doc("Why auto mode is enabled but currently idle.")]
    until: Annotated[NullIfEmpty[Timestamp], Doc("When the login that auto mode acts for expires.")]


@schema_name("SuggestionsTrying")
class SuggestionsTrying(Struct, frozen=True, kw_only=True):
    """The running experiment."""

    numbers: Annotated[Sequence[Count], Doc("The numbers of the suggestions in this release.")]
    waiting: Annotated[Sequence[Count], Doc("The suggestions that are tried after this release.")]
    from_version: Count
    to_version: Count
    started_at: Timestamp
    started_by: Annotated[str, Doc("Who started the experiment. Empty if `auto` did.")]
    gives_up_at: Timestamp
    share: Annotated[float, Doc("The percentage of starts that the new version receives.")]
    waits_for: str


@schema_name("SuggestionMeasured")
class SuggestionMeasured(Struct, frozen=True, kw_only=True):
    """One metric of both versions over the same period."""

    measure: Annotated[OptimizerMetric, Doc("The execution metric. Lower is better.")]
    old: Annotated[
        float, Doc("The value for the old version. Both versions are measured over the same period.")
    ]
    new: float
    low: Annotated[
        float, Doc("Lower bound of the difference (new minus old), which is between `low` and `high`.")
    ]
    high: float
    old_executions: Count
    new_executions: Count


@schema_name("SuggestionOutcome")
class SuggestionOutcome(Struct, frozen=True, kw_only=True):
    """The result of a suggestion that was tried or declined."""

    number: Count
    kind: str
    title: str
    outcome: Annotated[str, Doc("`kept`, `declined`, or another word that describes how it ended.")]
    text: Annotated[str, Doc("What was measured, or the reason.")]
    promised: str
    measured: Annotated[SuggestionMeasured | None, Doc("Null if there was too little data.")]
    version: Annotated[NullIfEmpty[Count], Doc("The version in which the suggestion was tried.")]
    at: Timestamp
    by: Annotated[str, Doc("Who moved the label. Empty if the cluster did so automatically.")]


class Suggestions(Struct, frozen=True, kw_only=True):
    """The suggestions, experiment and history of one workflow."""

    id: str
    version: Annotated[Count, Doc("The version that the suggestions apply to.")]
    missing: Annotated[
        NullIfEmpty[str], Doc("What the cluster needs before it can make suggestions, and how to provide it.")
    ]
    looked_at: Annotated[
        NullIfEmpty[Timestamp], Doc("When this version was last analyzed; null if it never was.")
    ]
    is_stale: Annotated[bool, Doc("Whether a new analysis could find different suggestions.")]
    executions: Annotated[Count, Doc("Number of executions of this version that the last analysis covered.")]
    executions_min: Annotated[Count, Doc("Minimum number of executions for an automatic analysis.")]
    problems: Annotated[Sequence[str], Doc("Problems during the last analysis.")]
    auto: SuggestionsAuto
    suggestions: Annotated[list[Suggestion], Doc("The suggestions, ordered by number.")]
    trying: Annotated[SuggestionsTrying | None, Doc("The release that is currently trying suggestions.")]
    outcomes: Annotated[list[SuggestionOutcome], Doc("The outcomes of earlier suggestions, newest first.")]
    kinds: Annotated[
        list[RuleTrackRecordView],
        Doc(
            "How often each kind of suggestion met its prediction in this tenant. Hidden kinds are no "
            "longer suggested."
        ),
    ]


class SuggestionsPlan(Struct, frozen=True, kw_only=True):
    """The releases that try some suggestions, and their duration."""

    id: str
    text: Annotated[str, Doc("A human-readable estimate of how long the experiment takes.")]
    is_begun: Annotated[bool, Doc("False for a dry run.")]
    rounds: Annotated[
        Sequence[Annotated[Sequence[Count], Doc("Numbers.")]],
        Doc("Each round is one release. Suggestions that affect the same step are in separate rounds."),
    ]
    steps: Annotated[list[float], Doc("The shares that each release goes through, in percent.")]
    every_s: Seconds
    executions_a_day: Annotated[float, Rounded(3)]
    takes_s: Annotated[
        float | None,
        Rounded(3),
        Doc("The duration of all rounds at the current rate; null if nothing starts the workflow."),
    ]
    gives_up_after_s: Annotated[Seconds, Doc("The time limit for each round.")]
    warnings: Annotated[Sequence[str], Doc("Human-readable warnings.")]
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
    share: Annotated[float, Doc("The fraction of executions whose duration changes by more than 5%.")]


class WhatIf(Struct, frozen=True, kw_only=True):
    """The result of a simulation."""

    id: str
    version: Count
    verdict: Annotated[SimulationVerdict, Doc("Only `answered` is a reliable prediction.")]
    text: Annotated[str, Doc("A human-readable summary. If there is no prediction, it explains why.")]
    since: NullIfEmpty[Timestamp]
    until: NullIfEmpty[Timestamp]
    executions: Annotated[Count, Doc("Number of executions replayed: the most recent of `executions_all`.")]
    executions_all: Count
    workers: Annotated[Count, Doc("Number of workers in the recorded period.")]
    slots: Annotated[Count, Doc("Total number of slots across those workers.")]
    recorded: Annotated[SimulationStatistics | None, Doc("Statistics of the real executions.")]
    replayed: Annotated[
        SimulationStatistics | None, Doc("Statistics of the simulation with nothing changed.")
    ]
    off: Annotated[float | None, Doc("The simulated p95 divided by the recorded p95, minus 1.")]
    prediction: Annotated[WhatIfPrediction | None, Doc("The result of the simulation with the change.")]
    never_ran: Annotated[Sequence[str], Doc("Steps that have no recorded durations.")]
    assumes: Annotated[Sequence[str], Doc("Human-readable warnings.")]
    freshness: Flattened[Freshness]


# Changes are cached as JSON texts, so no type renders them.
SCHEMAS: Final[dict[str, Json]] = {
    "SuggestionChange": object_of(
        {
            "kind": {"enum": ["added", "removed", "changed"]},
            "of": {"enum": ["workflow", "step", "edge"]},
            "name": {**TEXT, "description": "The id of the step or edge."},
            "field": {
                **TEXT,
                "description": "The dotted path of the field; empty for the whole step or edge.",
            },
            "before": ANY,
            "after": ANY,
        },
        optional=("before", "after"),
    ),
}
