"""The `sizes` rule: sets a step's `resources` to the values that `cost sizes` recommends.

It applies if that saves a quarter of the reservation, or prevents failures.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.prediction.proportions import Z_90, wilson
from node.features.cost.right_sizing.advice import (
    SHARED_BYTES,
    StepResourceRequest,
    StepSizeAdvice,
    advise_step_size,
    resource_requests_in,
    resources_to_policy,
)
from node.features.cost.right_sizing.measurement import MeasuredStepUsage, measure_step_usage
from node.features.optimizer.patches import set_field
from node.features.optimizer.rules._gains import STEP_TIME_SQL, format_number, format_percent
from node.features.optimizer.rules.rule import RuleContext, sql_literal
from node.features.optimizer.suggestion import (
    DefinitionEdit,
    OptimizerMetric,
    PredictedImprovement,
    RuleFinding,
)
from node.language.messages import Resources
from node.language.policies.resources import CPU, GIB, MEMORY, MEMORY_MAX, cpu_text, memory_text

_ATTEMPTS_MIN: Final = 20
"""The attempts of this version that a prediction needs. The recommendation uses all versions."""
_SAVED_MIN: Final = 0.25
_OUT_OF_MEMORY_MIN: Final = 3
"""The fewest out-of-memory attempts that count as evidence."""
_DRIFT: Final = 0.15
"""The relative variation in how long a reservation lasts. Much of that time is runner startup."""


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield findings for badly sized steps. A step without `resources` counts only if it ran out of memory."""
    requested = {
        each.step: each
        for each in resource_requests_in(context.workflow, context.version, context.outline.plan.control())
    }
    has_figures = "count(reserved['cpu']) > 0 OR count(*) FILTER (error_code = 'out_of_memory') > 0"
    steps = [
        requested[step.id]
        for step in context.busiest(map(context.outline.steps.__getitem__, requested), has_figures)
    ]
    all_needs = (
        measure_step_usage(context.tables, [each.selector for each in steps], context.since) if steps else []
    )
    for step, needs in zip(steps, all_needs, strict=True):
        advice = advise_step_size(step, needs)
        if (
            advice.verdict in ("change", "add")
            and (found := _suggest_resources(context, step, needs, advice)) is not None
        ):
            yield found


def _suggest_resources(
    context: RuleContext, step: StepResourceRequest, needs: MeasuredStepUsage, advice: StepSizeAdvice
) -> RuleFinding | None:
    current, new = step.resources, advice.resources
    assert new is not None, "of these verdicts"
    if current is None and new.memory_max <= SHARED_BYTES:  # This is no more than the failed attempts had.
        return None
    if current is not None and not step.writes:  # Keep the limit, so that no new failures occur.
        new = replace(new, memory_max=max(new.memory_max, current.memory_max))
    costs = _extra_costs(current, new)
    policy = replace(context.outline.steps[step.step].policy, resources=new)
    if costs and not any(offer.can_run(policy) for offer in context.request.offers):
        return None
    result = context.query(f"""\
WITH own AS (
  SELECT execution_id AS id, count(*) AS tried,
    count(*) FILTER (error_code = 'out_of_memory') AS out_of_memory,
    max(memory_peak_bytes) AS peak_bytes, sum({STEP_TIME_SQL}) AS took_s, sum(cpu_us) / 1e6 AS computed_s,
    sum(occupied['cpu'] / reserved['cpu']) AS held_s, sum(occupied['cpu']) AS cpu_s, sum(occupied['memory']) AS gib_s
  FROM steps WHERE {context.attempts_filter()}
  AND step = {sql_literal(step.step)} GROUP BY ALL
)
SELECT count(*) AS executions, count(tried) AS reached,
  count(*) FILTER (status = 'failed') AS failed,
  count(*) FILTER (status = 'failed' AND error_code = 'out_of_memory' AND error_step = {sql_literal(step.step)})
    AS failed_by_memory,
  coalesce(sum(tried), 0)::BIGINT AS attempts, coalesce(sum(out_of_memory), 0)::BIGINT AS out_of_memory,
  max(peak_bytes) AS peak_bytes,
  round(avg(coalesce(took_s, 0)), 4) AS took_s, round(avg(coalesce(computed_s, 0)), 4) AS computed_s,
  round(avg(coalesce(held_s, 0)), 4) AS held_s, round(stddev_pop(coalesce(held_s, 0)), 4) AS deviation_s,
  round(avg(coalesce(cpu_s, 0)), 4) AS reserved_cpu_s, round(avg(coalesce(gib_s, 0)), 4) AS reserved_gib_s
FROM executions LEFT JOIN own USING (id)
WHERE {context.executions_filter()}""")  # noqa: S608
    [stats] = result.rows
    prediction = _predict(step, new, needs, stats) if stats["attempts"] >= _ATTEMPTS_MIN else None
    if prediction is None:
        return None
    text = f"{stats['attempts']:,} attempts, at most {memory_text(stats['peak_bytes'])}"
    if stats["out_of_memory"]:
        text += f"; {stats['out_of_memory']:,} ran out of memory"
    differs = []
    if step.writes and current is not None and new.size.memory < current.size.memory:
        differs = [
            f"`{step.step}` writes, and would fail if it needs more than {memory_text(new.size.memory)}"
        ]
    elif current is None or new.memory_max > current.memory_max:
        differs = [f"`{step.step}` may complete where it used to run out of memory"]
    return context.make_finding(
        step.step,
        f"{step.step}: resources {'none' if current is None else _format_resources(current)} "
        f"-> {_format_resources(new)}",
        _edits(step, new),
        prediction,
        result.evidence(
            text,
            stats["out_of_memory"] if prediction.measure in ("failed", "attempts") else stats["attempts"],
        ),
        assumes=(*advice.why, "inputs stay the same size"),
        could_differ=tuple(differs),
        costs=costs,
        spends_more=bool(costs),
    )


def _format_resources(resources: Resources) -> str:
    return f"{cpu_text(resources.size.millicpu)} cpu, {memory_text(resources.size.memory)}"


def _extra_costs(current: Resources | None, new: Resources) -> tuple[str, ...]:
    """Describe the additional resources that the change takes from other work."""
    if current is None:
        return (f"each attempt reserves {_format_resources(new)} and starts its own runner",)
    memory, millicpu = new.size.memory - current.size.memory, new.size.millicpu - current.size.millicpu
    return (
        *([f"each attempt reserves {memory_text(memory)} more"] if memory > 0 else []),
        *([f"each attempt reserves {cpu_text(millicpu)} cpu more"] if millicpu > 0 else []),
    )


def _edits(step: StepResourceRequest, new: Resources) -> list[DefinitionEdit]:
    """Return edits for all three fields, because their defaults depend on each other."""
    fields = resources_to_policy(new)
    return [
        set_field(step.step, f"policy.resources.{name}", fields.get(name))
        for name in (CPU, MEMORY, MEMORY_MAX)
    ]


def _predict(
    step: StepResourceRequest, new: Resources, needs: MeasuredStepUsage, stats: Mapping[str, Any]
) -> PredictedImprovement | None:
    """Predict the improvement of the step's most serious problem.

    The order is failures, wasted attempts, CPU throttling, and unused reservations.
    """
    current, count, share = step.resources, stats["executions"], stats["reached"] / stats["executions"]
    has_more_memory = current is None or new.size.memory > current.size.memory
    if stats["failed_by_memory"] >= _OUT_OF_MEMORY_MIN and (
        current is None or new.memory_max > current.memory_max
    ):
        # The memory that they need is unknown. Doubling it is assumed to fix at least one in four.
        avoided = stats["failed_by_memory"]
        low, high = wilson(stats["failed"] - avoided, count, Z_90)[0], (stats["failed"] - avoided / 4) / count
        text = (
            f"failed {format_percent(stats['failed'] / count)} -> "
            f"{format_number(100 * low)} to {format_percent(high)}"
        )
        return PredictedImprovement("failed", "", stats["failed"] / count, low, high, avoided / count, text)
    if current is None:
        return None
    if (
        has_more_memory
        and (wasted := stats["out_of_memory"] - stats["failed_by_memory"]) >= _OUT_OF_MEMORY_MIN
    ):
        before, avoided = stats["attempts"] / count, wasted / count
        text = f"-{format_number(avoided / 2)} to -{format_number(avoided)} attempts per execution"
        low = (before - avoided) * (1 - _DRIFT / 5)
        return PredictedImprovement(
            "attempts", step.step, before, low, before - avoided / 2, min(avoided, share), text
        )
    cpu, was_cpu = new.size.millicpu / 1000, current.size.millicpu / 1000
    # A single-threaded step gains nothing from a second CPU.
    if needs.cpu.is_more and was_cpu < 1 and cpu > was_cpu:
        gain_s = min(stats["computed_s"] / was_cpu, stats["held_s"]) * (1 - was_cpu / min(cpu, 1))
        before, is_throttled = stats["took_s"], stats["computed_s"] <= 1.1 * was_cpu * stats["held_s"]
        if is_throttled and gain_s >= _SAVED_MIN * before:
            return _reduction(
                "mean_s", step, before, (before - gain_s) * (1 - _DRIFT), before - gain_s / 2, share
            )
    if not stats["held_s"] or _extra_costs(current, new):
        return None
    margin = Z_90 * math.hypot(stats["deviation_s"] * math.sqrt(2 / count), _DRIFT * stats["held_s"])
    slower_s = stats["computed_s"] * max(1 / min(cpu, 1) - 1 / min(was_cpu, 1), 0)
    if was_cpu > 1 and stats["computed_s"] > stats["held_s"] / 2:  # It may use several CPUs at times.
        slower_s = max(slower_s, stats["computed_s"] * (1 / cpu - 1 / was_cpu))
    shortest, longest = max(stats["held_s"] - margin, 0), stats["held_s"] + margin + slower_s
    gib = new.size.memory / GIB
    predictions = [
        _reduction("memory_gib_s", step, stats["reserved_gib_s"], gib * shortest, gib * longest, share),
        _reduction("cpu_s", step, stats["reserved_cpu_s"], cpu * shortest, cpu * longest, share),
    ]
    best = min(predictions, key=lambda each: each.high / each.before)
    return best if best.high <= (1 - _SAVED_MIN) * best.before else None


def _reduction(
    measure: OptimizerMetric, step: StepResourceRequest, before: float, low: float, high: float, share: float
) -> PredictedImprovement:
    what = {"memory_gib_s": "reserved memory", "cpu_s": "reserved CPU"}.get(measure, "of its time")
    least, most = (math.floor(100 * (1 - each / before)) for each in (high, low))
    return PredictedImprovement(measure, step.step, before, low, high, share, f"-{least} to -{most} % {what}")
