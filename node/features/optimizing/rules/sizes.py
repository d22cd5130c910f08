"""`resources` as `cost sizes` advises them, where that saves a quarter of what is reserved or ends failures."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from node.features.optimizing.patches import set_field
from node.features.optimizing.rules._gains import TIME, figure, percent
from node.features.optimizing.rules.rule import Look, quoted
from node.features.optimizing.suggestion import Edit, Found, Measure, Promise
from node.predicting.shares import Z_90, wilson
from node.sizing.advice import SHARED_BYTES, Advice, Asked, advice_for, asked_in, written
from node.sizing.needs import Needs, needs_of
from workflow.messages import Resources
from workflow.resources import CPU, GIB, MEMORY, MEMORY_MAX, cpu_text, memory_text

_ATTEMPTS_MIN: Final = 20
"""Of this version, for the promise; the advice is of all."""
_SAVED_MIN: Final = 0.25
_SHORT_MIN: Final = 3
"""Attempts that ran out of memory."""
_DRIFT: Final = 0.15
"""Of the time for which a reservation is held: much of it is the start of a runner."""


def find(look: Look) -> Iterator[Found]:
    """A step without `resources` has something to gain only where it ran out of memory."""
    asked = {each.step: each for each in asked_in(look.workflow, look.version, look.outline.plan.control())}
    has_figures = "count(reserved['cpu']) > 0 OR count(*) FILTER (error_code = 'out_of_memory') > 0"
    steps = [asked[step.id] for step in look.busiest(map(look.outline.steps.__getitem__, asked), has_figures)]
    all_needs = needs_of(look.tables, [each.wanted for each in steps], look.since) if steps else []
    for step, needs in zip(steps, all_needs, strict=True):
        advice = advice_for(step, needs)
        if advice.verdict in ("change", "add") and (found := _resized(look, step, needs, advice)) is not None:
            yield found


def _resized(look: Look, step: Asked, needs: Needs, advice: Advice) -> Found | None:
    has, new = step.resources, advice.resources
    assert new is not None, "of these verdicts"
    if has is None and new.memory_max <= SHARED_BYTES:  # no more than those had that ran out of it
        return None
    if has is not None and not step.writes:  # then nothing fails that would have completed
        new = replace(new, memory_max=max(new.memory_max, has.memory_max))
    more = _more(has, new)
    policy = replace(look.outline.steps[step.step].policy, resources=new)
    if more and not any(offer.takes(policy) for offer in look.given.offers):
        return None
    asked = look.ask(f"""\
WITH own AS (
  SELECT execution_id AS id, count(*) AS tried,
    count(*) FILTER (error_code = 'out_of_memory') AS out_of_memory,
    max(memory_peak_bytes) AS peak_bytes, sum({TIME}) AS took_s, sum(cpu_us) / 1e6 AS computed_s,
    sum(occupied['cpu'] / reserved['cpu']) AS held_s, sum(occupied['cpu']) AS cpu_s, sum(occupied['memory']) AS gib_s
  FROM steps WHERE {look.attempts()}
  AND step = {quoted(step.step)} GROUP BY ALL
)
SELECT count(*) AS executions, count(tried) AS reached,
  count(*) FILTER (status = 'failed') AS failed,
  count(*) FILTER (status = 'failed' AND error_code = 'out_of_memory' AND error_step = {quoted(step.step)})
    AS failed_by_memory,
  coalesce(sum(tried), 0)::BIGINT AS attempts, coalesce(sum(out_of_memory), 0)::BIGINT AS out_of_memory,
  max(peak_bytes) AS peak_bytes,
  round(avg(coalesce(took_s, 0)), 4) AS took_s, round(avg(coalesce(computed_s, 0)), 4) AS computed_s,
  round(avg(coalesce(held_s, 0)), 4) AS held_s, round(stddev_pop(coalesce(held_s, 0)), 4) AS deviation_s,
  round(avg(coalesce(cpu_s, 0)), 4) AS reserved_cpu_s, round(avg(coalesce(gib_s, 0)), 4) AS reserved_gib_s
FROM executions LEFT JOIN own USING (id)
WHERE {look.executions()}""")  # noqa: S608
    [seen] = asked.rows
    promise = _promise(step, new, needs, seen) if seen["attempts"] >= _ATTEMPTS_MIN else None
    if promise is None:
        return None
    text = f"{seen['attempts']:,} attempts, at most {memory_text(seen['peak_bytes'])}"
    if seen["out_of_memory"]:
        text += f"; {seen['out_of_memory']:,} ran out of memory"
    differs = []
    if step.writes and has is not None and new.size.memory < has.size.memory:
        differs = [f"`{step.step}` writes, and fails where it needs more than {memory_text(new.size.memory)}"]
    elif has is None or new.memory_max > has.memory_max:
        differs = [f"`{step.step}` may complete where it ran out of memory"]
    return look.found(
        step.step,
        f"{step.step}: resources {'none' if has is None else _text(has)} -> {_text(new)}",
        _edits(step, new),
        promise,
        asked.evidence(
            text, seen["out_of_memory"] if promise.measure in ("failed", "attempts") else seen["attempts"]
        ),
        assumes=(*advice.why, "inputs stay as large as they were"),
        could_differ=tuple(differs),
        costs=more,
        spends_more=bool(more),
    )


def _text(resources: Resources) -> str:
    return f"{cpu_text(resources.size.millicpu)} cpu, {memory_text(resources.size.memory)}"


def _more(has: Resources | None, new: Resources) -> tuple[str, ...]:
    """What others lose."""
    if has is None:
        return (f"each attempt reserves {_text(new)}, and starts a runner of its own",)
    memory, millicpu = new.size.memory - has.size.memory, new.size.millicpu - has.size.millicpu
    return (
        *([f"each attempt reserves {memory_text(memory)} more"] if memory > 0 else []),
        *([f"each attempt reserves {cpu_text(millicpu)} cpu more"] if millicpu > 0 else []),
    )


def _edits(step: Asked, new: Resources) -> list[Edit]:
    """All three are said: each has a default that follows from another."""
    fields = written(new)
    return [
        set_field(step.step, f"policy.resources.{name}", fields.get(name))
        for name in (CPU, MEMORY, MEMORY_MAX)
    ]


def _promise(step: Asked, new: Resources, needs: Needs, seen: Mapping[str, Any]) -> Promise | None:
    """Of what hurts most: failures, attempts in vain, being held back, and last what is reserved and not used."""
    has, count, share = step.resources, seen["executions"], seen["reached"] / seen["executions"]
    has_more_memory = has is None or new.size.memory > has.size.memory
    if seen["failed_by_memory"] >= _SHORT_MIN and (has is None or new.memory_max > has.memory_max):
        # How much they need is not known: twice as much is taken to cure one in four at least.
        cured = seen["failed_by_memory"]
        low, high = wilson(seen["failed"] - cured, count, Z_90)[0], (seen["failed"] - cured / 4) / count
        text = f"failed {percent(seen['failed'] / count)} -> {figure(100 * low)} to {percent(high)}"
        return Promise("failed", "", seen["failed"] / count, low, high, cured / count, text)
    if has is None:
        return None
    if has_more_memory and (in_vain := seen["out_of_memory"] - seen["failed_by_memory"]) >= _SHORT_MIN:
        before, cured = seen["attempts"] / count, in_vain / count
        text = f"-{figure(cured / 2)} to -{figure(cured)} attempts an execution"
        low = (before - cured) * (1 - _DRIFT / 5)
        return Promise("attempts", step.step, before, low, before - cured / 2, min(cured, share), text)
    cpu, was_cpu = new.size.millicpu / 1000, has.size.millicpu / 1000
    # A step that computes on one processor gains nothing from a second.
    if needs.cpu.is_more and was_cpu < 1 and cpu > was_cpu:
        gain_s = min(seen["computed_s"] / was_cpu, seen["held_s"]) * (1 - was_cpu / min(cpu, 1))
        before, is_held = seen["took_s"], seen["computed_s"] <= 1.1 * was_cpu * seen["held_s"]
        if is_held and gain_s >= _SAVED_MIN * before:
            return _less("mean_s", step, before, (before - gain_s) * (1 - _DRIFT), before - gain_s / 2, share)
    if not seen["held_s"] or _more(has, new):
        return None
    chance = Z_90 * math.hypot(seen["deviation_s"] * math.sqrt(2 / count), _DRIFT * seen["held_s"])
    slower_s = seen["computed_s"] * max(1 / min(cpu, 1) - 1 / min(was_cpu, 1), 0)
    if was_cpu > 1 and seen["computed_s"] > seen["held_s"] / 2:  # it may use several at moments
        slower_s = max(slower_s, seen["computed_s"] * (1 / cpu - 1 / was_cpu))
    shortest, longest = max(seen["held_s"] - chance, 0), seen["held_s"] + chance + slower_s
    gib = new.size.memory / GIB
    promises = [
        _less("memory_gib_s", step, seen["reserved_gib_s"], gib * shortest, gib * longest, share),
        _less("cpu_s", step, seen["reserved_cpu_s"], cpu * shortest, cpu * longest, share),
    ]
    best = min(promises, key=lambda each: each.high / each.before)
    return best if best.high <= (1 - _SAVED_MIN) * best.before else None


def _less(measure: Measure, step: Asked, before: float, low: float, high: float, share: float) -> Promise:
    what = {"memory_gib_s": "reserved memory", "cpu_s": "reserved processors"}.get(measure, "of its time")
    least, most = (math.floor(100 * (1 - each / before)) for each in (high, low))
    return Promise(measure, step.step, before, low, high, share, f"-{least} to -{most} % {what}")
