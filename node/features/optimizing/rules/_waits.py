"""Of the rule `retries`: waits that are shorter than the fault lasts, or longer."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator, Sequence
from statistics import fmean, median
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.run.failures import retry_delay_s
from node.features.optimizing.outline import Placed
from node.features.optimizing.patches import set_field
from node.features.optimizing.rules._gains import figure, gain, less, percent, round_up, written
from node.features.optimizing.rules._tries import CHAINS_MIN, ENDED, Chain, spells_of, tries
from node.features.optimizing.rules.rule import Asked, Look, quoted
from node.features.optimizing.suggestion import Found, SetField
from node.predicting.shares import Z_90, wilson
from workflow.messages import RetryPolicy

_JITTER: Final = 0.25
"""With more, many a retry would still come too early."""
_FIRST_WAIT_S_MAX: Final = {1: 20.0, 2: 600.0}
"""By the level of the language: an execution of level 1 has five minutes in all."""
_TRIES_PLAYED_MAX: Final = 50
_FAULTS_PLAYED_MAX: Final = 300
_LONG_WAIT_S: Final = 2.0
_SPELLS_MIN: Final = 3


class _Fault(NamedTuple):
    """From the first failure: it was still there after `least_s`, and over after `most_s`."""

    least_s: float
    most_s: float
    ran_s: float


class _Played(NamedTuple):
    """Means."""

    retries: float
    cured: float
    took_s: float


def is_outage(chains: Sequence[Chain], tasks: int) -> bool:
    """Whether those that were not cured failed while nothing completed, and more in a row than chance explains."""
    failed = [each for each in chains if not each.is_cured]
    within = [each for each in failed if each.well_s is not None and each.well_s > each.began_s[-1]]
    by_chance = 1 / max(1 - len(failed) / tasks, 0.01)
    if len(within) < max(CHAINS_MIN, 0.8 * len(failed)):
        return False
    return len(within) >= max(3, 2 * by_chance) * spells_of(within)


def outlasting(look: Look, step: Placed, retry: RetryPolicy, chains: list[Chain]) -> Found | None:
    """Outages, in which all attempts are used up."""
    failed = [each for each in chains if not each.is_cured and each.well_s is not None]
    if spells_of(failed) < _SPELLS_MIN:
        return None
    ends: dict[float | None, float] = {}  # how long before a spell's end it was last seen
    for each in failed:
        gap_s = max((each.well_s or 0.0) - each.began_s[-1], 0.0)
        ends[each.spell] = min(ends.get(each.spell, math.inf), gap_s)
    faults = [_Fault((each.well_s or 0) - ends[each.spell], each.well_s or 0, each.ran_s) for each in failed]
    new = next((each for each in _longer(look, step, retry) if _play(each, faults, 1).cured >= 0.9), None)
    if new is None:
        return None
    best, worst = _play(new, faults, 0), _play(new, faults, 1)
    saving = (
        f"SELECT id AS execution_id, {best.cured * len(failed) / sum(not each.is_cured for each in chains)} AS saved "  # noqa: S608
        f"FROM executions WHERE {look.executions(look.versions_of(step.id))} AND status = 'failed' "
        f"AND error_step = {quoted(step.id)} AND id IN ({tries(look, step)} "
        "SELECT execution_id FROM tries WHERE outcome = 'failed')"
    )
    if not (saved := gain(look, step.id, saving, "failed")).is_at_least(0.1):
        return None
    promise = saved.promise("failed", "", "no failure", surely=worst.cured / best.cured)
    lasts = figure(median(each.most_s for each in faults))
    text = f"{len(failed):,} used up their attempts in {spells_of(failed):,} outages, {lasts} s before these ended"
    return look.found(
        f"waits:{step.id}",
        _title(step, retry, new),
        _edits(look, step, retry, new),
        promise,
        _asked(look, step).evidence(text, len(failed)),
        steps=(step.id,),
        assumes=("outages last as long as they did", "what failed in one completes after it"),
        could_differ=("executions complete that fail at present",),
        costs=(f"in an outage an execution waits about {figure(worst.took_s)} s",),
    )


def too_short(look: Look, step: Placed, retry: RetryPolicy, chains: list[Chain]) -> Found | None:
    """Early retries cure nothing, and later ones do."""
    cured = [each for each in chains if each.is_cured]
    if len(cured) < CHAINS_MIN or not _cures_come_late(chains, cured):
        return None
    faults = [_Fault([0.0, *each.began_s][-2], each.began_s[-1], each.ran_s) for each in cured]
    new = next((each for each in _longer(look, step, retry) if _play(each, faults, 0.5).retries <= 1.3), None)
    if new is None:
        return None
    retries = fmean(len(each.began_s) for each in cured)
    most, least = (retries - _play(new, faults, at).retries for at in (0, 1))
    saving = f"{tries(look, step)} SELECT execution_id, {most} AS saved FROM tries WHERE status = 'completed'"  # noqa: S608
    if least < 0.5 or not (saved := gain(look, step.id, saving, "attempts")).is_at_least(0.02):
        return None
    took_s = fmean(each.most_s for each in faults)
    later_s = _play(new, faults, 1).took_s - took_s
    text = f"{len(cured):,} were cured after {figure(took_s)} s and {figure(retries)} retries, on average"
    each = saved.each
    return look.found(
        f"waits:{step.id}",
        _title(step, retry, new),
        _edits(look, step, retry, new),
        saved.promise("attempts", step.id, less(each * least / most, each, "attempts"), surely=least / most),
        _asked(look, step).evidence(text, len(cured)),
        steps=(step.id,),
        assumes=("it is time that cures the fault, and not the number of attempts",),
        could_differ=("longer faults are outlasted, so executions may complete that fail at present",),
        costs=(f"a cure comes up to {figure(later_s)} s later",) if later_s > 0.01 else (),
    )


def too_long(look: Look, step: Placed, retry: RetryPolicy, chains: list[Chain]) -> Found | None:
    """The first retry cures, and would have done so much sooner. Later waits grow faster, to outlast as much."""
    first_s = _ceiling_s(retry, 1)
    if first_s < _LONG_WAIT_S or len(chains) < CHAINS_MIN:
        return None
    if sum(each.wait_s > first_s * 1.1 + 0.1 for each in chains) > 0.1 * len(chains):
        return None  # the other side has asked for them, by Retry-After
    shorter = (round_up(first_s / times) for times in (10, 6, 4))
    new_s, why = next(((each, why) for each in shorter if (why := _is_over(chains, each))), (0.0, ""))
    if not why:
        return None
    new = replace(retry, initial_interval_s=new_s)
    if retry.max_attempts > 2 and (look.outline.guard_of(step, "retry") is None or retry.multiplier > 1):
        new = _as_patient(new, retry)
    ratios = [_ceiling_s(new, at) / _ceiling_s(retry, at) for at in range(1, _tries_of(retry))]
    saving = (
        f"SELECT execution_id, retried_s * (1 - coalesce({ratios}[attempt], 1)) AS saved "  # noqa: S608
        f"FROM steps WHERE {look.attempts_of(step.id)} AND status = 'retried'"
    )
    saved = gain(look, step.id, saving)
    if saved.each < 0.5 or not saved.is_at_least(0.1):
        return None
    return look.found(
        f"waits:{step.id}",
        _title(step, retry, new),
        _edits(look, step, retry, new),
        saved.promise("mean_s", step.id, less(saved.each * 0.8, saved.each, "s"), surely=0.8),
        _asked(look, step).evidence(f"{len(chains):,} failures; {why}", len(chains)),
        steps=(step.id,),
        assumes=(f"a fault is mostly over after {written(new_s)}",),
        could_differ=(
            f"all waits together are up to {figure(_span_s(new))} s in place of {figure(_span_s(retry))} s: "
            "another fault may be outlasted, or not",
        ),
    )


def _is_over(chains: Sequence[Chain], after_s: float) -> str:
    """What shows that faults last no longer; "" if nothing does."""

    def at_once(some: Sequence[Chain]) -> int:
        return sum(each.is_cured and len(each.began_s) == 1 for each in some)

    usual = at_once(chains) / len(chains)
    if wilson(at_once(chains), len(chains), Z_90)[0] < 0.6:
        return ""
    soon = [each for each in chains if each.wait_s <= after_s]
    if len(soon) >= 5:
        is_alike = wilson(at_once(soon), len(soon), Z_90)[0] >= 0.6 * usual and at_once(
            soon
        ) >= 0.9 * usual * len(soon)
        return f"{at_once(soon):,} of {len(soon):,} retries within {written(after_s)} cured" * is_alike
    well = sum(each.well_s is not None and each.well_s <= after_s for each in chains)
    if wilson(well, len(chains), Z_90)[0] < 0.7:
        return ""
    return f"the first retry cured {percent(usual)}; {well:,} times another call went well within {written(after_s)}"


def _cures_come_late(chains: Sequence[Chain], cured: Sequence[Chain]) -> bool:
    early_s = sorted(each.began_s[-1] for each in cured)[len(cured) // 5]
    made = [sum((at < early_s) == is_early for each in chains for at in each.began_s) for is_early in (1, 0)]
    early = sum(each.began_s[-1] < early_s for each in cured)
    return wilson(len(cured) - early, made[1], Z_90)[0] > 2 * wilson(early, made[0], Z_90)[1]


def _longer(look: Look, step: Placed, retry: RetryPolicy) -> Iterator[RetryPolicy]:
    """With ever longer first waits. The jitter of a guard cannot be set."""
    jitter = retry.jitter if look.outline.guard_of(step, "retry") else min(retry.jitter, _JITTER)
    first_s = round_up(max(_ceiling_s(retry, 1) * 2, 0.05))
    while first_s <= _FIRST_WAIT_S_MAX[look.outline.level]:
        longest_s = max(retry.max_interval_s, first_s)
        yield replace(retry, initial_interval_s=first_s, max_interval_s=longest_s, jitter=jitter)
        first_s = round_up(first_s * 1.15)


def _as_patient(new: RetryPolicy, old: RetryPolicy) -> RetryPolicy:
    """With the least multiplier by which its waits add up to those of the old one."""
    while _span_s(new) < _span_s(old) and new.multiplier < 100:
        new = replace(new, multiplier=round_up(new.multiplier * 1.15))
    return new


def _play(policy: RetryPolicy, faults: Sequence[_Fault], at: float) -> _Played:
    """The faults under another policy. `at`: where between its two bounds each of them ends."""
    chance, some = random.Random(0), faults[:: -(-len(faults) // _FAULTS_PLAYED_MAX)]  # noqa: S311
    rounds = [*some] * (_FAULTS_PLAYED_MAX // len(some))
    retries, cured, took_s = 0, 0, 0.0
    for fault in rounds:
        now_s, over_s = -fault.ran_s, fault.least_s + at * (fault.most_s - fault.least_s)
        for failures in range(1, _tries_of(policy)):
            now_s += fault.ran_s + retry_delay_s(policy, failures, chance.random())
            retries += 1
            if now_s >= over_s:
                cured += 1
                break
        took_s += now_s
    return _Played(retries / len(rounds), cured / len(rounds), took_s / len(rounds))


def _tries_of(policy: RetryPolicy) -> int:
    return min(policy.max_attempts, _TRIES_PLAYED_MAX)


def _ceiling_s(policy: RetryPolicy, failures: int) -> float:
    return retry_delay_s(policy, failures, 1.0)


def _span_s(policy: RetryPolicy) -> float:
    return sum(_ceiling_s(policy, failures) for failures in range(1, _tries_of(policy)))


def _title(step: Placed, old: RetryPolicy, new: RetryPolicy) -> str:
    return f"{step.id}: first wait {written(_ceiling_s(old, 1))} -> {written(new.initial_interval_s)}"


def _edits(look: Look, step: Placed, old: RetryPolicy, new: RetryPolicy) -> list[SetField]:
    guard = look.outline.guard_of(step, "retry")
    of_guard = {
        "initial_interval_s": "initial_delay",
        "max_interval_s": "max_delay",
        "multiplier": "multiplier",
    }
    edits = []
    for name in (*of_guard, "jitter"):
        if (value := getattr(new, name)) == getattr(old, name):
            continue
        if guard is None:
            edits.append(set_field(step.id, f"policy.retry.{name}", value))
        else:
            edits.append(
                set_field(guard.id, f"data.{of_guard[name]}", written(value) if name[-2:] == "_s" else value)
            )
    return edits


def _asked(look: Look, step: Placed) -> Asked:
    return look.ask(f"""\
{tries(look, step)}
SELECT least(attempt, {_TRIES_PLAYED_MAX}) AS attempt, count(*) AS made,
  count(*) FILTER (status = 'completed') AS cured,
  count(*) FILTER (status IN ('failed', 'dead_letter')) AS gave_up,
  round(median(greatest(epoch(ready_at) - epoch(failed_at), 0)), 3) AS median_s_after_the_failure,
  round(min(epoch(ready_at) - epoch(failed_at)) FILTER (status = 'completed'), 3) AS soonest_cure_s
FROM tries WHERE {ENDED} GROUP BY 1 ORDER BY 1""")  # noqa: S608
