"""The response types of the insight routes, which add the request and derived figures to the query results."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Final

from msgspec import Struct

from node.api.shared.analytics_query import Freshness
from node.features.analytics.insights.anomalies import AnomalyReport
from node.features.analytics.insights.comparison import ScopeComparison
from node.features.analytics.insights.confidence_intervals import CONFIDENCE, EstimatedDifference
from node.features.analytics.insights.decomposition import DurationDecomposition, StepTimeComparison
from node.features.analytics.insights.paths import PathReport, PathStepStats, PathVariant, RareVariants
from node.features.analytics.insights.scope import (
    TIME_COLUMNS,
    InsightScope,
    PeriodBound,
    TimeCategories,
    ratio,
)
from node.features.analytics.insights.time_spent import BucketTimeBreakdown, SlowExecution, TimeBreakdown
from node.schema.json_fields import After, Count, Doc, Flattened, Schema, Seconds, from_fields, schema_name

_CATEGORY_NAMES: Final = tuple(kind.removesuffix("_s") for kind in TIME_COLUMNS)

Category = Annotated[str, Schema(enum=list(_CATEGORY_NAMES))]
Share = Annotated[float, Schema(minimum=0), Doc("Of 1.")]


def round_floats(value: Any) -> Any:
    """Round all floats to microseconds, because the last digits of a sum depend on the order of the files."""
    if isinstance(value, float):
        return round(value, 6) + 0.0  # Adding 0.0 avoids -0.0.
    if isinstance(value, dict):
        return {name: round_floats(each) for name, each in value.items()}
    return [round_floats(each) for each in value] if isinstance(value, list) else value


# ---- time ------------------------------------------------------------------------------------------------------------


class CategoryTime(Struct, frozen=True):
    """The critical-path time in one category."""

    kind: Category
    mean_s: Seconds
    share: Share


class TimeSpent(Struct, frozen=True):
    """Critical-path time, in total and by category."""

    mean_s: Annotated[Seconds, Doc("The mean time on the critical path, over all executions.")]
    share: Share
    categories: Flattened[TimeCategories]


class StepTime(Struct, frozen=True):
    """One step's critical-path time and attempts."""

    step: str
    spent: Flattened[TimeSpent]
    attempts: Count
    failures: Count
    critical_share: Annotated[
        Share, Doc("The fraction of the step's attempts that are on the critical path.")
    ]


class Sampling(Struct, frozen=True):
    """The fractions of the rows that were read for estimated figures."""

    quantiles: Share
    steps: Share
    text: str


class AnalyticsTime(Struct, frozen=True):
    """The time breakdown of a workflow's executions."""

    scope: Flattened[InsightScope]
    executions: Count
    failed: Count
    mean_s: float | None
    median_s: float | None
    p95_s: float | None
    kinds: list[CategoryTime]
    steps: list[StepTime]
    outside_steps: TimeSpent
    part_s: Annotated[Count, Doc("The length of each interval of `series`.")]
    series: list[BucketTimeBreakdown]
    slowest: list[SlowExecution]
    sampled: Sampling | None
    freshness: Flattened[Freshness]


def time_response(found: TimeBreakdown, scope: InsightScope, freshness: Freshness) -> AnalyticsTime:
    """Add the means and shares to a time breakdown."""
    mean_s = sum(found.kinds)

    def spent(kinds: Sequence[float]) -> TimeSpent:
        return TimeSpent(sum(kinds), ratio(sum(kinds), mean_s), TimeCategories(*kinds))

    return from_fields(
        AnalyticsTime,
        found,
        scope=scope,
        mean_s=mean_s if found.executions else None,
        kinds=[
            CategoryTime(name, seconds, ratio(seconds, mean_s))
            for name, seconds in zip(_CATEGORY_NAMES, found.kinds, strict=True)
        ],
        steps=[
            from_fields(
                StepTime,
                step,
                spent=spent(step.kinds),
                critical_share=ratio(step.critical_attempts, step.attempts),
            )
            for step in found.steps
        ],
        outside_steps=spent(found.outside_steps),
        sampled=_sampled(found),
        freshness=freshness,
    )


def _sampled(found: TimeBreakdown) -> Sampling | None:
    notes = []
    if found.quantiles_of < 1:
        notes.append(f"median and p95 are from a random {found.quantiles_of:.1%} sample of the executions")
    if found.steps_of < 1:
        notes.append(
            f"step times are estimated from parts of the period that contain {found.steps_of:.1%} of the attempts"
        )
    text = f"{'; '.join(notes)}; all other numbers are exact, and a shorter period needs no sampling"
    return Sampling(found.quantiles_of, found.steps_of, text) if notes else None


# ---- paths -----------------------------------------------------------------------------------------------------------


class VariantShare(PathVariant, frozen=True, kw_only=True):
    """A path, with its share of the executions."""

    share: Annotated[Share, After("executions")]


class RareShare(RareVariants, frozen=True, kw_only=True):
    """The unlisted paths, with their share of the executions."""

    share: Annotated[Share, After("executions")]


class StepShare(PathStepStats, frozen=True, kw_only=True):
    """A step, with the share of the executions that ran it."""

    share: Annotated[Share, After("executions")]


class VersionCount(Struct, frozen=True):
    """The number of executions of one version."""

    version: Count | None
    executions: Count


class StepPair(Struct, frozen=True):
    """The number of executions that ran both steps."""

    a: str
    b: str
    executions: Count


class Succession(Struct, frozen=True):
    """The number of times that one activity directly followed another."""

    source: str | None
    target: str | None
    count: Count


class AnalyticsPaths(Struct, frozen=True):
    """The paths that a workflow's executions took."""

    scope: Flattened[InsightScope]
    executions: Count
    versions: list[VersionCount]
    variants: list[VariantShare]
    rare: RareShare
    steps: list[StepShare]
    pairs: Annotated[
        list[StepPair],
        Doc(
            "For a workflow: the number of executions that ran both steps, in any order. Each pair is listed once."
        ),
    ]
    follows: Annotated[
        list[Succession],
        Doc(
            "For an imported log: how often one activity directly followed another. Null stands for the "
            "start or end of a case."
        ),
    ]
    is_graph_whole: Annotated[bool, Doc("False if `steps`, `pairs` or `follows` was truncated by a limit.")]
    are_quantiles_exact: bool
    freshness: Flattened[Freshness]


def paths_response(found: PathReport, scope: InsightScope, freshness: Freshness) -> AnalyticsPaths:
    """Add the shares to a path report."""
    total = found.executions
    return from_fields(
        AnalyticsPaths,
        found,
        scope=scope,
        versions=[VersionCount(*each) for each in found.versions],
        variants=[
            from_fields(VariantShare, each, share=ratio(each.executions, total)) for each in found.variants
        ],
        rare=from_fields(RareShare, found.rare, share=ratio(found.rare.executions, total)),
        steps=[from_fields(StepShare, each, share=ratio(each.executions, total)) for each in found.steps],
        pairs=[StepPair(*each) for each in found.pairs],
        follows=[Succession(*each) for each in found.follows],
        freshness=freshness,
    )


# ---- comparison ------------------------------------------------------------------------------------------------------


@schema_name("AnalyticsSide")
class ComparedSide(Struct, frozen=True):
    """One of the two sets of executions in a comparison."""

    version: Count | None
    since: PeriodBound
    until: PeriodBound
    executions: Count
    failed: Count


class CategoryDifference(Struct, frozen=True):
    """The difference in one time category."""

    kind: Category
    mean_s: EstimatedDifference


class AnalyticsComparison(Struct, frozen=True):
    """The differences between two versions or periods."""

    workflow: str
    a: ComparedSide
    b: ComparedSide
    confidence: Annotated[
        Share,
        Doc(
            "The confidence level of each interval. For `kinds` and for `steps`, it applies to all intervals of "
            "the list jointly."
        ),
    ]
    mean_s: EstimatedDifference
    median_s: EstimatedDifference
    failure_rate: EstimatedDifference
    kinds: list[CategoryDifference]
    steps: list[StepTimeComparison]
    split: Annotated[
        DurationDecomposition | None,
        Doc(
            "The difference in `mean_s`, split by cause: slower steps, steps that run more often, steps that "
            "only one side has, and waits of the whole execution."
        ),
    ]
    freshness: Flattened[Freshness]


def comparison_response(
    found: ScopeComparison, a: InsightScope, b: InsightScope, freshness: Freshness
) -> AnalyticsComparison:
    """Combine a comparison with the scopes that it compares."""
    return from_fields(
        AnalyticsComparison,
        found,
        workflow=a.workflow,
        a=ComparedSide(a.version, a.since, a.until, found.executions[0], found.failed[0]),
        b=ComparedSide(b.version, b.since, b.until, found.executions[1], found.failed[1]),
        confidence=CONFIDENCE,
        kinds=[CategoryDifference(*each) for each in zip(_CATEGORY_NAMES, found.kinds, strict=True)],
        freshness=freshness,
    )


# ---- anomalies -------------------------------------------------------------------------------------------------------


class AnalyticsAnomalies(Struct, frozen=True):
    """The anomalies of one workflow, or of all, in a period."""

    workflow: str | None
    version: Count | None
    since: PeriodBound
    until: PeriodBound
    report: Flattened[AnomalyReport]
    freshness: Flattened[Freshness]
