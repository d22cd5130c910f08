"""Converts insights to API responses. Each conversion function is followed by its JSON schema."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final, get_args

from msgspec import to_builtins

from node.api.openapi.schema import (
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
from node.api.responses.render import time_text
from node.api.shared.analytics import FRESHNESS_PROPERTIES
from node.features.analytics.insights.anomalies import Anomaly, AnomalyReport
from node.features.analytics.insights.comparison import ScopeComparison
from node.features.analytics.insights.confidence_intervals import (
    CONFIDENCE,
    DifferenceVerdict,
    EstimatedDifference,
    executions_min,
)
from node.features.analytics.insights.outlier_detection import HOUR_S, AnomalyMeasure
from node.features.analytics.insights.paths import PathReport
from node.features.analytics.insights.scope import TIME_COLUMNS, InsightScope, ratio
from node.features.analytics.insights.time_spent import TimeBreakdown

ResponseObject = dict[str, Any]

_NUMBER: Final[Json] = {"type": "number"}
_NUMBER_OR_NULL: Final[Json] = {"type": ["number", "null"]}
_SHARE: Final[Json] = {"type": "number", "minimum": 0, "description": "Of 1."}
_BOOLEAN: Final[Json] = {"type": "boolean"}
_CATEGORY_NAMES: Final = tuple(kind.removesuffix("_s") for kind in TIME_COLUMNS)
_VERDICTS: Final = {
    "higher": "higher",
    "lower": "lower",
    "no_difference": "no difference can be told",
    "too_few": f"too few executions to tell: each side needs {executions_min}",
}


def _list_of(properties: dict[str, Json]) -> Json:
    return {"type": "array", "items": object_of(properties)}


def _or_null(properties: dict[str, Json]) -> Json:
    return {**object_of(properties), "type": ["object", "null"]}


def round_floats(value: Any) -> Any:
    """Round all floats to microseconds, because the last digits of a sum depend on the order of the files."""
    if isinstance(value, float):
        return round(value, 6) + 0.0  # Adding 0.0 avoids -0.0.
    if isinstance(value, dict):
        return {name: round_floats(each) for name, each in value.items()}
    return [round_floats(each) for each in value] if isinstance(value, list) else value


def period_object(since: float, until: float) -> ResponseObject:
    """Return `since` and `until` as strings, with None for an open end."""
    return {
        name: time_text(at) if math.isfinite(at) else None
        for name, at in (("since", since), ("until", until))
    }


def scope_object(scope: InsightScope) -> ResponseObject:
    """Return the requested workflow, version and period."""
    return {"workflow": scope.workflow, "version": scope.version, **period_object(scope.since, scope.until)}


_SCOPE: Final = {"workflow": TEXT, "version": COUNT_OR_NULL, "since": TIME_OR_NULL, "until": TIME_OR_NULL}

# ---- time ------------------------------------------------------------------------------------------------------------


def time_object(found: TimeBreakdown) -> ResponseObject:
    """Build an `AnalyticsTime` response."""
    mean_s = sum(found.kinds)

    def spent(kinds: Sequence[float]) -> ResponseObject:
        return {
            "mean_s": sum(kinds),
            "share": ratio(sum(kinds), mean_s),
            **dict(zip(TIME_COLUMNS, kinds, strict=True)),
        }

    return {
        "executions": found.executions,
        "failed": found.failed,
        "mean_s": mean_s if found.executions else None,
        "median_s": found.median_s,
        "p95_s": found.p95_s,
        "kinds": [
            {"kind": name, "mean_s": seconds, "share": ratio(seconds, mean_s)}
            for name, seconds in zip(_CATEGORY_NAMES, found.kinds, strict=True)
        ],
        "steps": [
            {
                "step": step.step,
                **spent(step.kinds),
                "attempts": step.attempts,
                "failures": step.failures,
                "critical_share": ratio(step.critical_attempts, step.attempts),
            }
            for step in found.steps
        ],
        "outside_steps": spent(found.outside_steps),
        "part_s": found.part_s,
        "series": [
            {
                "since": time_text(part.since),
                "executions": part.executions,
                "failed": part.failed,
                "mean_s": sum(part.kinds) if part.executions else None,
                "p95_s": part.p95_s,
                **dict(zip(TIME_COLUMNS, part.kinds, strict=True)),
            }
            for part in found.series
        ],
        "slowest": [to_builtins(each) | {"ended_at": time_text(each.ended_at)} for each in found.slowest],
        "sampled": _sampled(found),
    }


def _sampled(found: TimeBreakdown) -> ResponseObject | None:
    notes = []
    if found.quantiles_of < 1:
        notes.append(f"median and p95 are of a random {found.quantiles_of:.1%} of the executions")
    if found.steps_of < 1:
        notes.append(
            f"the steps are estimated from parts of the period that have {found.steps_of:.1%} of the attempts"
        )
    text = f"{'; '.join(notes)}; all else is exact, and so is a shorter period"
    return {"quantiles": found.quantiles_of, "steps": found.steps_of, "text": text} if notes else None


_KINDS: Final = dict.fromkeys(TIME_COLUMNS, SECONDS)
_KIND: Final[Json] = {**TEXT, "enum": list(_CATEGORY_NAMES)}
_SPENT: Final = {
    "mean_s": {**SECONDS, "description": "On the critical path, as a mean over all executions."},
    "share": _SHARE,
    **_KINDS,
}
_TIME: Final = {
    **_SCOPE,
    "executions": COUNT,
    "failed": COUNT,
    "mean_s": _NUMBER_OR_NULL,
    "median_s": _NUMBER_OR_NULL,
    "p95_s": _NUMBER_OR_NULL,
    "kinds": _list_of({"kind": _KIND, "mean_s": SECONDS, "share": _SHARE}),
    "steps": _list_of(
        {
            "step": TEXT,
            **_SPENT,
            "attempts": COUNT,
            "failures": COUNT,
            "critical_share": {**_SHARE, "description": "Of its attempts, those on the critical path."},
        }
    ),
    "outside_steps": object_of(_SPENT),
    "part_s": {**COUNT, "description": "How long each part of `series` is."},
    "series": _list_of(
        {
            "since": TIME,
            "executions": COUNT,
            "failed": COUNT,
            "mean_s": _NUMBER_OR_NULL,
            "p95_s": _NUMBER_OR_NULL,
            **_KINDS,
        }
    ),
    "slowest": _list_of({"id": TEXT, "duration_s": SECONDS, "status": TEXT, "ended_at": TIME}),
    "sampled": _or_null({"quantiles": _SHARE, "steps": _SHARE, "text": TEXT}),
}

# ---- paths -----------------------------------------------------------------------------------------------------------


def paths_object(found: PathReport) -> ResponseObject:
    """Build an `AnalyticsPaths` response."""

    def with_share(group: Any) -> ResponseObject:
        return {**to_builtins(group), "share": ratio(group.executions, found.executions)}

    return {
        "executions": found.executions,
        "versions": [{"version": version, "executions": count} for version, count in found.versions],
        "variants": [with_share(each) for each in found.variants],
        "rare": with_share(found.rare),
        "steps": [with_share(each) for each in found.steps],
        "pairs": [{"a": a, "b": b, "executions": count} for a, b, count in found.pairs],
        "follows": [{"source": a, "target": b, "count": count} for a, b, count in found.follows],
        "is_graph_whole": found.is_graph_whole,
        "are_quantiles_exact": found.are_quantiles_exact,
    }


_COUNT_AND_SHARE: Final = {"executions": COUNT, "share": _SHARE}
_PATHS: Final = {
    **_SCOPE,
    "executions": COUNT,
    "versions": _list_of({"version": COUNT_OR_NULL, "executions": COUNT}),
    "variants": _list_of(
        {
            "steps": {"type": "array", "items": TEXT},
            "loops": _list_of({"step": TEXT, "min": COUNT, "max": COUNT}),
            **_COUNT_AND_SHARE,
            "failed": COUNT,
            "median_s": SECONDS,
            "p95_s": SECONDS,
            "example": TEXT,
        }
    ),
    "rare": object_of({"variants": COUNT, **_COUNT_AND_SHARE, "failed": COUNT, "mean_s": _NUMBER_OR_NULL}),
    "steps": _list_of(
        {"step": TEXT, **_COUNT_AND_SHARE, "attempts": COUNT, "failures": COUNT, "mean_s": SECONDS}
    ),
    "pairs": {
        **_list_of({"a": TEXT, "b": TEXT, "executions": COUNT}),
        "description": "Of a workflow: how many executions took both steps, in any order. Each pair stands once.",
    },
    "follows": {
        **_list_of({"source": TEXT_OR_NULL, "target": TEXT_OR_NULL, "count": COUNT}),
        "description": "Of a log: how often one activity came right after another. Null: a case began, or ended.",
    },
    "is_graph_whole": {**_BOOLEAN, "description": "No bound has cut `steps`, `pairs` or `follows`."},
    "are_quantiles_exact": _BOOLEAN,
}

# ---- comparison ------------------------------------------------------------------------------------------------------


def comparison_object(found: ScopeComparison, a: InsightScope, b: InsightScope) -> ResponseObject:
    """Build an `AnalyticsComparison` response."""
    split = found.split
    return {
        "workflow": a.workflow,
        **{
            name: {
                "version": scope.version,
                **period_object(scope.since, scope.until),
                "executions": executions,
                "failed": failed,
            }
            for name, scope, executions, failed in zip(
                "ab", (a, b), found.executions, found.failed, strict=True
            )
        },
        "confidence": CONFIDENCE,
        "mean_s": _difference(found.mean_s),
        "median_s": _difference(found.median_s),
        "failure_rate": _difference(found.failure_rate),
        "kinds": [
            {"kind": name, "mean_s": _difference(each)}
            for name, each in zip(_CATEGORY_NAMES, found.kinds, strict=True)
        ],
        "steps": [
            {
                "step": step.step,
                "attempts_a": step.attempts[0],
                "attempts_b": step.attempts[1],
                "time_per_attempt_s": _difference(step.time_per_attempt_s),
                "attempts_per_execution": _difference(step.attempts_per_execution),
                "slower_s": step.slower_s,
                "mix_s": step.mix_s,
            }
            for step in found.steps
        ],
        "split": None
        if split is None
        else {**to_builtins(split), "slower": _difference(split.slower), "mix": _difference(split.mix)},
    }


def _difference(difference: EstimatedDifference) -> ResponseObject:
    return {**to_builtins(difference), "text": _VERDICTS[difference.verdict]}


_DIFFERENCE: Final = {
    "a": _NUMBER_OR_NULL,
    "b": _NUMBER_OR_NULL,
    "difference": {**_NUMBER_OR_NULL, "description": "b less a; the true one lies between `low` and `high`."},
    "low": _NUMBER_OR_NULL,
    "high": _NUMBER_OR_NULL,
    "verdict": {**TEXT, "enum": list(get_args(DifferenceVerdict))},
    "text": TEXT,
}
_DIFFERENCE_REF: Final = ref("AnalyticsDifference")
_SIDE: Final = {
    "version": COUNT_OR_NULL,
    "since": TIME_OR_NULL,
    "until": TIME_OR_NULL,
    "executions": COUNT,
    "failed": COUNT,
}
_COMPARISON: Final = {
    "workflow": TEXT,
    "a": ref("AnalyticsSide"),
    "b": ref("AnalyticsSide"),
    "confidence": {
        **_SHARE,
        "description": "Of each interval; of those in `kinds`, and in `steps`, all together.",
    },
    "mean_s": _DIFFERENCE_REF,
    "median_s": _DIFFERENCE_REF,
    "failure_rate": _DIFFERENCE_REF,
    "kinds": _list_of({"kind": _KIND, "mean_s": _DIFFERENCE_REF}),
    "steps": _list_of(
        {
            "step": TEXT,
            "attempts_a": COUNT,
            "attempts_b": COUNT,
            "time_per_attempt_s": _DIFFERENCE_REF,
            "attempts_per_execution": _DIFFERENCE_REF,
            "slower_s": _NUMBER,
            "mix_s": _NUMBER,
        }
    ),
    "split": {
        **_or_null(
            {
                "slower": _DIFFERENCE_REF,
                "mix": _DIFFERENCE_REF,
                "other_steps_s": _NUMBER,
                "outside_steps_s": _NUMBER,
            }
        ),
        "description": "The difference of `mean_s`: steps are slower; they are taken more often; one side alone has "
        "them; executions waited as a whole.",
    },
}

# ---- anomalies -------------------------------------------------------------------------------------------------------


def anomalies_object(found: AnomalyReport) -> ResponseObject:
    """Build an `AnalyticsAnomalies` response."""
    return {
        "anomalies": [_anomaly(each) for each in found.anomalies],
        "found": found.found,
        "hours_judged": found.hours_judged,
        "hours_without_past": found.hours_without_past,
    }


def _anomaly(anomaly: Anomaly) -> ResponseObject:
    worst, release = anomaly.worst, anomaly.release
    if anomaly.measure == "time":
        text = f"the median of {worst.attempts:,} attempts took {_seconds(worst.value)}, against "
        text += f"{_seconds(worst.usual)} ± {_seconds(worst.deviation)}"
    else:
        text = f"{worst.value:.1%} of {worst.attempts:,} first attempts failed, against "
        text += f"{worst.usual:.1%} ± {worst.deviation:.1%}"
    text += f" in the same hour of {len(worst.before)} weeks before"
    if release is not None:
        text += f"; likely cause: version {release.version}, which followed {release.previous}"
    return {
        "workflow": anomaly.workflow,
        "step": anomaly.step,
        "measure": anomaly.measure,
        **period_object(anomaly.since, anomaly.until),
        "hour": time_text(worst.hour * HOUR_S),
        "attempts": worst.attempts,
        "value": worst.value,
        "usual": worst.usual,
        "deviation": worst.deviation,
        "before": [
            {"hour": time_text(at * HOUR_S), "value": value, "attempts": n} for at, value, n in worst.before
        ],
        "slowest": [{"id": id, "took_s": seconds} for id, seconds in anomaly.slowest],
        "release": None if release is None else {**to_builtins(release), "at": time_text(release.at)},
        "text": text,
    }


def _seconds(seconds: float) -> str:
    return f"{seconds:,.0f} s" if seconds >= 100 else f"{round(seconds, 4):.3g} s"


_ANOMALIES: Final = {
    **_SCOPE,
    "workflow": TEXT_OR_NULL,
    "anomalies": _list_of(
        {
            "workflow": TEXT,
            "step": TEXT,
            "measure": {**TEXT, "enum": list(get_args(AnomalyMeasure))},
            "since": TIME,
            "until": TIME,
            "hour": {**TIME, "description": "The worst between them; the numbers are of it."},
            "attempts": COUNT,
            "value": {
                **_NUMBER,
                "description": "The median seconds of an attempt, or the share that failed.",
            },
            "usual": {**_NUMBER, "description": "The median of `before`."},
            "deviation": {**_NUMBER, "description": "Their median distance from it."},
            "before": _list_of({"hour": TIME, "value": _NUMBER, "attempts": COUNT}),
            "slowest": _list_of({"id": TEXT, "took_s": SECONDS}),
            "release": _or_null({"version": COUNT, "previous": COUNT, "at": TIME}),
            "text": TEXT,
        }
    ),
    "found": {**COUNT, "description": "With those beyond `limit`."},
    "hours_judged": {**COUNT, "description": "Of all steps. Where it is 0, no anomalies say nothing."},
    "hours_without_past": {
        **COUNT,
        "description": "They have enough attempts, but too few weeks before them.",
    },
}

SCHEMAS: Final[dict[str, Json]] = {
    "AnalyticsTime": object_of({**_TIME, **FRESHNESS_PROPERTIES}),
    "AnalyticsPaths": object_of({**_PATHS, **FRESHNESS_PROPERTIES}),
    "AnalyticsDifference": object_of(_DIFFERENCE),
    "AnalyticsSide": object_of(_SIDE),
    "AnalyticsComparison": object_of({**_COMPARISON, **FRESHNESS_PROPERTIES}),
    "AnalyticsAnomalies": object_of({**_ANOMALIES, **FRESHNESS_PROPERTIES}),
}
