"""More at once while the times of what is called stay flat, fewer where they grow with it: the items of a loop, and
`policy.concurrency` of a step or of the workflow. The promise is that of a replay."""

from __future__ import annotations

import math
from collections.abc import Iterator
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from node.features.optimizing.outline import Placed
from node.features.optimizing.paper.outcome import EXECUTIONS_MIN, Change, Outcome
from node.features.optimizing.patches import patched, set_field
from node.features.optimizing.rules._gains import figure, gain, less
from node.features.optimizing.rules._loads import Load, ask_loads, curves_of, flat_part, often, takes_s
from node.features.optimizing.rules.rule import Asked, Look, quoted, work_of
from node.features.optimizing.suggestion import Found, Promise, SetField
from workflow.messages import Concurrency
from workflow.policy import concurrency_max

if TYPE_CHECKING:
    from node.features.optimizing.paper.comparing import Paper

limits_looked_at_max: Final = 5

_OF_A_LOOP: Final = 10
"""Where it does not say."""
_CALLERS_MAX: Final = 4
_UP_MAX: Final = 4
"""Times the limit, in one change."""
_BEYOND: Final = 2.5
"""Times the highest load that was seen: a `policy.concurrency` hides all that lies above it. Not for loops."""
_GROWS: Final = 2.5
_GROWS_S: Final = 0.05
_GAIN_MIN: Final = 0.2
_GAIN_S_MIN: Final = 0.1
_OFF: Final = 0.2
"""By so much of a difference a replay may be wrong about it, beside what chance does."""


class _Limit(NamedTuple):
    """`step` is empty for that of the workflow. `within`: the steps whose calls it bounds."""

    step: str
    path: str
    most: int
    within: list[Placed]

    @property
    def is_loop(self) -> bool:
        return self.path.startswith("data.")

    def edit(self, most: int) -> SetField:
        return set_field(self.step, self.path, most)


def find(look: Look) -> Iterator[Found]:
    """Level 1 has neither loops nor limits."""
    if look.outline.level == 1 or not (limits := _limits(look)) or look.count() < EXECUTIONS_MIN:
        return
    spent = dict(
        look.tables.rows(f"SELECT step, sum(ran_s) FROM steps WHERE {look.attempts()} GROUP BY step")  # noqa: S608
    )
    limits.sort(key=lambda limit: -sum(spent.get(each.id, 0.0) for each in limit.within))
    judge = _Judge(look)
    for limit in limits[:limits_looked_at_max]:
        by_time = sorted((each.id for each in limit.within if spent.get(each.id)), key=lambda id: -spent[id])
        callers = [id for id in by_time[:_CALLERS_MAX] if spent[id] >= spent[by_time[0]] / 10]
        if not callers:
            continue
        asked = ask_loads(look, callers, look.versions_of(*callers, by=work_of))
        curves = curves_of(asked)
        if len(curves) == len(callers) and (
            found := judge.down(limit, callers[0], curves[callers[0]], asked)
            or judge.up(limit, curves, asked)
        ):
            yield found


def _limits(look: Look) -> list[_Limit]:
    """Not those that are computed, or that refuse or cancel: these say what the owner wants, not what a service can."""
    outline, found = look.outline, []

    def working(steps: list[Placed]) -> list[Placed]:
        return [each for each in steps if each.effect in ("read", "write") or each.python]

    def add(step: str, slots: Concurrency | None, steps: list[Placed]) -> None:
        if slots is not None and slots.on_full == "queue":
            found.append(_Limit(step, "policy.concurrency.max", slots.max, working(steps)))

    for step in outline.steps.values():
        body = outline.body_of(step.id) if step.segment.body is not None else []
        most = _OF_A_LOOP if step.data.get("max_concurrency") is None else step.data["max_concurrency"]
        if step.type == "for_each" and type(most) in (int, float):
            found.append(_Limit(step.id, "data.max_concurrency", int(most), working(body)))
        add(step.id, step.policy.concurrency, [step, *body])
    add("", outline.plan.definition.limits.concurrency, list(outline.steps.values()))
    return [each for each in found if each.within]


class _Judge:
    """It reads the executions for a replay once, and only if a change is worth one."""

    def __init__(self, look: Look) -> None:
        self._look = look

    def up(self, limit: _Limit, curves: dict[str, list[Load]], asked: Asked) -> Found | None:
        flats = [flat_part(curve) for curve in curves.values()]
        if not all(flats) or (useful := self._useful(limit)) < 1.5 * limit.most:
            return None
        seen = min(flat[-1].most for flat in flats)
        is_flat = all(len(flat) == len(curve) for flat, curve in zip(flats, curves.values(), strict=True))
        own = curves_of(ask_loads(self._look, list(curves), [self._look.version])).values()
        # each execution has a loop's limit to itself, and what they make together grows with it
        usual = max(map(often, own), default=limit.most) / limit.most
        highest = max((curve[-1].most for curve in own), default=limit.most) / limit.most
        known = min(seen, int(1.1 * seen / usual)) if limit.is_loop else seen
        ways = [(_UP_MAX, 1.0), (2, 1.0), *[(2, _BEYOND)] * (is_flat and not limit.is_loop)]
        tries = [(min(useful, int(known * beyond), times * limit.most), beyond) for times, beyond in ways]
        for most, beyond in dict.fromkeys(each for each in tries if each[0] >= 1.5 * limit.most):
            outcome = self._replay(limit, most, beyond)
            if outcome.verdict == "beyond_load":
                continue
            if (promise := _sooner(outcome)) is None:
                return None
            doubt = ""
            if beyond > 1 or highest * most > 1.1 * seen:
                doubt = (
                    f"more than {seen} calls at once were {'never seen' if is_flat else 'seen to go worse'}"
                )
                doubt += ", and executions that overlap would make more" * limit.is_loop
            text = doubt or f"times are flat up to {seen} at once"
            return self._found(
                limit,
                most,
                promise,
                asked,
                f"replay of {outcome.executions:,} executions; {text}",
                doubt=doubt,
                assumes=(
                    *outcome.assumes,
                    *[f"the service takes more than {seen} calls at once as well"] * bool(doubt),
                ),
                costs=(f"up to {figure(most / limit.most)} times as many calls at once",),
            )
        return None

    def down(self, limit: _Limit, step: str, curve: list[Load], asked: Asked) -> Found | None:
        """To the lowest load at which the service gets as much done as at any."""
        usual = max(curve, key=lambda load: load.calls * min(load.median_s, 1e9))
        best = max(load.per_second for load in curve)
        knee = next(load for load in curve if load.per_second >= 0.85 * best)
        if not max(_GROWS * knee.median_s, knee.median_s + _GROWS_S) <= usual.median_s < math.inf:
            return None
        filled = min(limit.most, usual.at_once)  # above the limit, executions or keys overlap
        least = max(round(knee.at_once * filled / usual.at_once), 1)
        for most in (each for each in (least, 2 * least) if each <= round(filled) / 2):
            outcome, alike, at_best = self._replay(limit, most, 1.0), [], 1.0
            if limit.is_loop and not _is_no_slower(outcome) and self._is_own_load(limit, usual):
                # A replay lets calls share a service. Behind a queue the last ones wait, and it takes them for slow.
                then_s = max(most / knee.per_second, takes_s(curve, most))
                outcome = self._replay(limit, most, 1.0, {step: then_s})
                alike = [f"with {most} at once each call of {step} takes {figure(then_s)} s"]
                at_best = takes_s(curve, most) / then_s  # if all take what the usual one did
            promise = _sooner(outcome, at_best)
            if promise is None and limit.is_loop and _is_no_slower(outcome):
                promise = self._shorter_calls(step, takes_s(curve, usual.at_once * most / filled))
            if promise is None:
                continue
            text = (
                f"replay of {outcome.executions:,} executions; {figure(knee.median_s)} s with "
                f"{figure(knee.at_once)} at once, {figure(usual.median_s)} s with {figure(usual.at_once)}"
            )
            assumes = (*outcome.assumes, *alike, "the load makes the calls slow, and not slow calls the load")
            return self._found(limit, most, promise, asked, text, assumes=assumes)
        return None

    def _is_own_load(self, loop: _Limit, load: Load) -> bool:
        """One execution makes it: it is not that of several, which pile up when calls are slow for other reasons."""
        return load.at_once <= 1.1 * min(loop.most, self._useful(loop))

    def _shorter_calls(self, step: str, then_s: float) -> Promise | None:
        """The loop takes as long, and its calls wait in it instead of at the service."""
        saving = (
            f"SELECT execution_id, greatest(ran_s - {then_s}, 0) AS saved "  # noqa: S608
            f"FROM steps WHERE {self._look.attempts_of(step)}"
        )
        saved = gain(self._look, step, saving)
        if not saved.is_at_least(1.5 * _GAIN_MIN):
            return None
        text = less(saved.each * (1 - _OFF), saved.each, "s in calls")
        return saved.promise("mean_s", step, text, surely=1 - _OFF)

    def _useful(self, limit: _Limit) -> int:
        """The highest limit that would make a difference."""
        look = self._look
        if limit.is_loop:
            sql = f"SELECT quantile_disc(items, 0.95) FROM steps WHERE {look.attempts_of(limit.step)}"  # noqa: S608
            return int(look.tables.rows(sql)[0][0] or 0)
        rows = f"steps WHERE {look.attempts()} AND step = {quoted(limit.step)}"
        if not limit.step:
            rows = f"executions WHERE {look.executions()}"
        [(held_up,)] = look.tables.rows(f"SELECT avg((limited_s > {_GAIN_S_MIN})::INT) FROM {rows}")  # noqa: S608
        return concurrency_max if (held_up or 0) >= 0.05 else 0

    def _replay(
        self, limit: _Limit, most: int, beyond: float, times: dict[str, float] | None = None
    ) -> Outcome:
        self._look.check_time()
        definition = patched(self._look.outline.payload, [limit.edit(most)])
        return self._paper.what_if(Change(definition=definition, beyond=beyond, takes_s=times or {}))

    @cached_property
    def _paper(self) -> Paper:
        from node.features.optimizing.paper.comparing import Paper

        look = self._look
        return Paper(
            look.tables,
            look.workflow,
            look.version,
            look.outline,
            look.since,
            look.until,
            nodes=look.given.nodes,
            executions_max=2000,
            attempts_max=10_000,
        )

    def _found(
        self, limit: _Limit, most: int, promise: Promise, asked: Asked, text: str, **more: object
    ) -> Found:
        name = "max_concurrency" if limit.is_loop else "concurrency"
        return self._look.found(
            f"{'up' if most > limit.most else 'down'}:{name}:{limit.step}",
            f"{limit.step or 'the workflow'}: {name} {limit.most} -> {most}",
            [limit.edit(most)],
            promise,
            asked.evidence(text, sum(row["calls"] for row in asked.rows)),
            steps=tuple(dict.fromkeys(filter(None, [limit.step, *(row["step"] for row in asked.rows)]))),
            **more,
        )


def _sooner(outcome: Outcome, at_best: float = 1.0) -> Promise | None:
    if outcome.prediction is None or outcome.recorded is None or not _is_no_slower(outcome):
        return None
    before, after, saved = outcome.recorded.p95_s, outcome.prediction.p95_s, outcome.prediction.p95_gain_s
    low = at_best * max(after.low - _OFF * saved.likely, after.low / 2)
    high = after.high + _OFF * saved.likely
    if saved.low <= 0 or saved.likely < max(_GAIN_MIN * before, _GAIN_S_MIN) or high >= before:
        return None
    text = f"p95 {figure(before)} s -> {figure(low)} to {figure(high)} s"
    return Promise("p95_s", "", before, low, high, outcome.prediction.share, text)


def _is_no_slower(outcome: Outcome) -> bool:
    """Neither for the usual execution nor for the slow ones."""
    if outcome.prediction is None or outcome.replayed is None:
        return False
    new, old = outcome.prediction.figures, outcome.replayed
    return new.mean_s <= 1.05 * old.mean_s and new.p50_s <= 1.1 * old.p50_s and new.p95_s <= 1.1 * old.p95_s
