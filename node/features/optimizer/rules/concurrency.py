"""The `concurrency` rule: raises a limit while call latency stays flat, and lowers it if latency grows.

It covers a loop's `max_concurrency`, and `policy.concurrency` of a step or the workflow. Predictions come from a
simulation.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from node.features.optimizer.outline import OutlineStep
from node.features.optimizer.patches import apply_edits, set_field
from node.features.optimizer.rules._gains import estimate_gain, format_number, format_reduction
from node.features.optimizer.rules._load_curves import (
    LoadBucket,
    curves_of,
    flat_part,
    latency_at,
    p75_concurrency,
    query_loads,
)
from node.features.optimizer.rules.rule import RuleContext, RuleQueryResult, sql_literal, work_signature
from node.features.optimizer.simulation.messages import EXECUTIONS_MIN, SimulationResult, WhatIfScenario
from node.features.optimizer.suggestion import PredictedImprovement, RuleFinding, SetField
from node.language.messages import Concurrency
from node.language.policies.policy import concurrency_max

if TYPE_CHECKING:
    from node.features.optimizer.simulation.comparison import WhatIfSimulation

limits_looked_at_max: Final = 5
"""Loops and concurrency limits that the `concurrency` rule examines."""

_DEFAULT_MAX_CONCURRENCY: Final = 10
"""The concurrency of a loop that does not set one."""
_CALLERS_MAX: Final = 4
_INCREASE_FACTOR_MAX: Final = 4
"""The largest factor by which one suggestion raises a limit."""
_EXTRAPOLATION_FACTOR: Final = 2.5
"""The multiple of the highest observed load that may be suggested for a `policy.concurrency`.

Such a limit prevents any higher load from being observed. This does not apply to loops.
"""
_SLOWDOWN_FACTOR_MIN: Final = 2.5
_SLOWDOWN_S_MIN: Final = 0.05
_GAIN_MIN: Final = 0.2
_GAIN_S_MIN: Final = 0.1
_SIMULATION_ERROR: Final = 0.2
"""The simulation's possible error as a fraction of the predicted difference, in addition to sampling error."""


class _Limit(NamedTuple):
    """A concurrency limit on the steps in `within`. `step` is empty for the workflow's limit."""

    step: str
    path: str
    value: int
    within: list[OutlineStep]

    @property
    def is_loop(self) -> bool:
        return self.path.startswith("data.")

    def edit(self, value: int) -> SetField:
        return set_field(self.step, self.path, value)


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield findings for the limits that cover the most run time. Language version 1 has no loops or limits."""
    if (
        context.outline.language_version == 1
        or not (limits := _limits(context))
        or context.count() < EXECUTIONS_MIN
    ):
        return
    spent = dict(
        context.tables.rows(
            f"SELECT step, sum(ran_s) FROM steps WHERE {context.attempts_filter()} GROUP BY step"  # noqa: S608
        )
    )
    limits.sort(key=lambda limit: -sum(spent.get(each.id, 0.0) for each in limit.within))
    tuner = _LimitTuner(context)
    for limit in limits[:limits_looked_at_max]:
        by_time = sorted((each.id for each in limit.within if spent.get(each.id)), key=lambda id: -spent[id])
        callers = [id for id in by_time[:_CALLERS_MAX] if spent[id] >= spent[by_time[0]] / 10]
        if not callers:
            continue
        result = query_loads(context, callers, context.versions_of(*callers, by=work_signature))
        curves = curves_of(result)
        if len(curves) == len(callers) and (
            found := tuner.suggest_decrease(limit, callers[0], curves[callers[0]], result)
            or tuner.suggest_increase(limit, curves, result)
        ):
            yield found


def _limits(context: RuleContext) -> list[_Limit]:
    """Return the limits that may be tuned.

    Limits that are computed, or that reject or cancel, express the owner's intent rather than a service's capacity.
    """
    outline, found = context.outline, []

    def working(steps: list[OutlineStep]) -> list[OutlineStep]:
        return [each for each in steps if each.effect in ("read", "write") or each.python]

    def add(step: str, slots: Concurrency | None, steps: list[OutlineStep]) -> None:
        if slots is not None and slots.on_full == "queue":
            found.append(_Limit(step, "policy.concurrency.max", slots.max, working(steps)))

    for step in outline.steps.values():
        body = outline.body_of(step.id) if step.segment.body is not None else []
        value = (
            _DEFAULT_MAX_CONCURRENCY
            if step.data.get("max_concurrency") is None
            else step.data["max_concurrency"]
        )
        if step.type == "for_each" and type(value) in (int, float):
            found.append(_Limit(step.id, "data.max_concurrency", int(value), working(body)))
        add(step.id, step.policy.concurrency, [step, *body])
    add("", outline.plan.definition.limits.concurrency, list(outline.steps.values()))
    return [each for each in found if each.within]


class _LimitTuner:
    """Evaluates new values for limits. It loads the simulation once, and only if a candidate needs it."""

    def __init__(self, context: RuleContext) -> None:
        self._context = context

    def suggest_increase(
        self, limit: _Limit, curves: dict[str, list[LoadBucket]], result: RuleQueryResult
    ) -> RuleFinding | None:
        flats = [flat_part(curve) for curve in curves.values()]
        if not all(flats) or (useful := self._highest_useful_limit(limit)) < 1.5 * limit.value:
            return None
        seen = min(flat[-1].sustained_max for flat in flats)
        is_flat = all(len(flat) == len(curve) for flat, curve in zip(flats, curves.values(), strict=True))
        own = curves_of(query_loads(self._context, list(curves), [self._context.version])).values()
        # A loop's limit applies per execution, so the combined load of all executions grows with it.
        usual = max(map(p75_concurrency, own), default=limit.value) / limit.value
        highest = max((curve[-1].sustained_max for curve in own), default=limit.value) / limit.value
        known = min(seen, int(1.1 * seen / usual)) if limit.is_loop else seen
        factors = [
            (_INCREASE_FACTOR_MAX, 1.0),
            (2, 1.0),
            *[(2, _EXTRAPOLATION_FACTOR)] * (is_flat and not limit.is_loop),
        ]
        candidates = [
            (min(useful, int(known * load_factor), times * limit.value), load_factor)
            for times, load_factor in factors
        ]
        for value, load_factor in dict.fromkeys(each for each in candidates if each[0] >= 1.5 * limit.value):
            outcome = self._replay(limit, value, load_factor)
            if outcome.verdict == "beyond_load":
                continue
            if (prediction := _p95_prediction(outcome)) is None:
                return None
            caveat = ""
            if load_factor > 1 or highest * value > 1.1 * seen:
                observed = "were never observed" if is_flat else "performed worse"
                caveat = f"more than {seen} concurrent calls {observed}"
                caveat += ", and overlapping executions would add more" * limit.is_loop
            text = caveat or f"latency is flat up to {seen} concurrent calls"
            return self._build_finding(
                limit,
                value,
                prediction,
                result,
                f"replay of {outcome.executions:,} executions; {text}",
                doubt=caveat,
                assumes=(
                    *outcome.assumes,
                    *[f"the service also handles more than {seen} concurrent calls"] * bool(caveat),
                ),
                costs=(f"up to {format_number(value / limit.value)} times as many concurrent calls",),
            )
        return None

    def suggest_decrease(
        self, limit: _Limit, step: str, curve: list[LoadBucket], result: RuleQueryResult
    ) -> RuleFinding | None:
        """Suggest the lowest limit at which the service still reaches about its peak throughput."""
        usual = max(curve, key=lambda load: load.calls * min(load.median_s, 1e9))
        best = max(load.per_second for load in curve)
        knee = next(load for load in curve if load.per_second >= 0.85 * best)
        if (
            not max(_SLOWDOWN_FACTOR_MIN * knee.median_s, knee.median_s + _SLOWDOWN_S_MIN)
            <= usual.median_s
            < math.inf
        ):
            return None
        filled = min(limit.value, usual.concurrency)  # A higher load means that executions or keys overlap.
        least = max(round(knee.concurrency * filled / usual.concurrency), 1)
        for value in (each for each in (least, 2 * least) if each <= round(filled) / 2):
            outcome, extra_assumptions, at_best = self._replay(limit, value, 1.0), [], 1.0
            if limit.is_loop and not _is_no_slower(outcome) and self._is_own_load(limit, usual):
                # The simulation lets calls share a service. If the service queues them, the last calls wait, and the
                # simulation mistakes them for slow calls.
                then_s = max(value / knee.per_second, latency_at(curve, value))
                outcome = self._replay(limit, value, 1.0, {step: then_s})
                extra_assumptions = [
                    f"at a concurrency of {value}, each call of {step} takes {format_number(then_s)} s"
                ]
                at_best = latency_at(curve, value) / then_s  # If all calls take the median time.
            prediction = _p95_prediction(outcome, at_best)
            if prediction is None and limit.is_loop and _is_no_slower(outcome):
                prediction = self._shorter_calls(step, latency_at(curve, usual.concurrency * value / filled))
            if prediction is None:
                continue
            text = (
                f"replay of {outcome.executions:,} executions; {format_number(knee.median_s)} s at a "
                f"concurrency of {format_number(knee.concurrency)}, {format_number(usual.median_s)} s at "
                f"{format_number(usual.concurrency)}"
            )
            assumes = (
                *outcome.assumes,
                *extra_assumptions,
                "the load causes the slow calls, not the other way around",
            )
            return self._build_finding(limit, value, prediction, result, text, assumes=assumes)
        return None

    def _is_own_load(self, loop: _Limit, load: LoadBucket) -> bool:
        """Return whether a single execution causes this load.

        Otherwise it comes from several executions, which pile up when calls are slow for other reasons.
        """
        return load.concurrency <= 1.1 * min(loop.value, self._highest_useful_limit(loop))

    def _shorter_calls(self, step: str, then_s: float) -> PredictedImprovement | None:
        """Predict shorter calls for a loop that takes as long as before. Calls then wait in the loop, not at the
        service.
        """
        saving = (
            f"SELECT execution_id, greatest(ran_s - {then_s}, 0) AS saved "  # noqa: S608
            f"FROM steps WHERE {self._context.step_filter(step)}"
        )
        saved = estimate_gain(self._context, step, saving)
        if not saved.is_at_least(1.5 * _GAIN_MIN):
            return None
        text = format_reduction(
            saved.per_affected * (1 - _SIMULATION_ERROR), saved.per_affected, "s in calls"
        )
        return saved.to_prediction("mean_s", step, text, certain_share=1 - _SIMULATION_ERROR)

    def _highest_useful_limit(self, limit: _Limit) -> int:
        """Return the highest limit that would still make a difference."""
        context = self._context
        if limit.is_loop:
            sql = f"SELECT quantile_disc(items, 0.95) FROM steps WHERE {context.step_filter(limit.step)}"  # noqa: S608
            return int(context.tables.rows(sql)[0][0] or 0)
        rows = f"steps WHERE {context.attempts_filter()} AND step = {sql_literal(limit.step)}"
        if not limit.step:
            rows = f"executions WHERE {context.executions_filter()}"
        [(limited_share,)] = context.tables.rows(f"SELECT avg((limited_s > {_GAIN_S_MIN})::INT) FROM {rows}")  # noqa: S608
        return concurrency_max if (limited_share or 0) >= 0.05 else 0

    def _replay(
        self, limit: _Limit, value: int, load_factor: float, times: dict[str, float] | None = None
    ) -> SimulationResult:
        self._context.check_time()
        definition = apply_edits(self._context.outline.payload, [limit.edit(value)])
        return self._simulation.what_if(
            WhatIfScenario(definition=definition, beyond=load_factor, takes_s=times or {})
        )

    @cached_property
    def _simulation(self) -> WhatIfSimulation:
        from node.features.optimizer.simulation.comparison import WhatIfSimulation

        context = self._context
        return WhatIfSimulation(
            context.tables,
            context.workflow,
            context.version,
            context.outline,
            context.since,
            context.until,
            nodes=context.request.nodes,
            executions_max=2000,
            attempts_max=10_000,
        )

    def _build_finding(
        self,
        limit: _Limit,
        value: int,
        prediction: PredictedImprovement,
        result: RuleQueryResult,
        text: str,
        **more: object,
    ) -> RuleFinding:
        name = "max_concurrency" if limit.is_loop else "concurrency"
        return self._context.make_finding(
            f"{'up' if value > limit.value else 'down'}:{name}:{limit.step}",
            f"{limit.step or 'the workflow'}: {name} {limit.value} -> {value}",
            [limit.edit(value)],
            prediction,
            result.evidence(text, sum(row["calls"] for row in result.rows)),
            steps=tuple(dict.fromkeys(filter(None, [limit.step, *(row["step"] for row in result.rows)]))),
            **more,
        )


def _p95_prediction(outcome: SimulationResult, at_best: float = 1.0) -> PredictedImprovement | None:
    if outcome.prediction is None or outcome.recorded is None or not _is_no_slower(outcome):
        return None
    before, after, saved = outcome.recorded.p95_s, outcome.prediction.p95_s, outcome.prediction.p95_gain_s
    low = at_best * max(after.low - _SIMULATION_ERROR * saved.likely, after.low / 2)
    high = after.high + _SIMULATION_ERROR * saved.likely
    if saved.low <= 0 or saved.likely < max(_GAIN_MIN * before, _GAIN_S_MIN) or high >= before:
        return None
    text = f"p95 {format_number(before)} s -> {format_number(low)} to {format_number(high)} s"
    return PredictedImprovement("p95_s", "", before, low, high, outcome.prediction.share, text)


def _is_no_slower(outcome: SimulationResult) -> bool:
    """Return whether neither typical nor slow executions would take noticeably longer."""
    if outcome.prediction is None or outcome.replayed is None:
        return False
    new, old = outcome.prediction.figures, outcome.replayed
    return new.mean_s <= 1.05 * old.mean_s and new.p50_s <= 1.1 * old.p50_s and new.p95_s <= 1.1 * old.p95_s
