"""Finds retry delays that are too short or too long for the observed faults, for the `retries` rule."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator, Sequence
from statistics import fmean, median
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.prediction.proportions import Z_90, wilson
from node.coordinator.run.retries.failures import retry_delay_s
from node.features.optimizer.outline import OutlineStep
from node.features.optimizer.patches import set_field
from node.features.optimizer.rules._gains import (
    duration_literal,
    estimate_gain,
    format_number,
    format_percent,
    format_reduction,
    round_up,
)
from node.features.optimizer.rules._retry_chains import (
    CHAIN_ENDED_SQL,
    CHAINS_MIN,
    RetryChain,
    count_incidents,
    retry_chains_sql,
)
from node.features.optimizer.rules.rule import RuleContext, RuleQueryResult, sql_literal
from node.features.optimizer.suggestion import RuleFinding, SetField
from node.language.messages import RetryPolicy

_JITTER: Final = 0.25
"""The highest suggested jitter. With more, many retries would still come too early."""
_FIRST_WAIT_S_MAX: Final = {1: 20.0, 2: 600.0}
"""The longest suggested first delay, by language version. A version 1 execution has only five minutes."""
_SIMULATED_ATTEMPTS_MAX: Final = 50
_SIMULATED_FAULTS_MAX: Final = 300
_LONG_WAIT_S: Final = 2.0
_INCIDENTS_MIN: Final = 3


class _Fault(NamedTuple):
    """A fault that ended between `least_s` and `most_s` after the first failure."""

    least_s: float
    most_s: float
    ran_s: float


class _RetryStatistics(NamedTuple):
    """The means over all simulated faults."""

    retries: float
    recovered: float
    took_s: float


def is_outage(chains: Sequence[RetryChain], tasks: int) -> bool:
    """Return whether the unrecovered chains look like outages.

    They must have failed while nothing succeeded, with more failures in a row than chance explains.
    """
    failed = [each for each in chains if not each.has_recovered]
    within = [
        each
        for each in failed
        if each.next_success_s is not None and each.next_success_s > each.retry_starts_s[-1]
    ]
    by_chance = 1 / max(1 - len(failed) / tasks, 0.01)
    if len(within) < max(CHAINS_MIN, 0.8 * len(failed)):
        return False
    return len(within) >= max(3, 2 * by_chance) * count_incidents(within)


def suggest_outage_backoff(
    context: RuleContext, step: OutlineStep, retry: RetryPolicy, chains: list[RetryChain]
) -> RuleFinding | None:
    """Suggest delays that outlast the outages in which all attempts are used up."""
    failed = [each for each in chains if not each.has_recovered and each.next_success_s is not None]
    if count_incidents(failed) < _INCIDENTS_MIN:
        return None
    ends: dict[float | None, float] = {}  # The time from an incident's last failure to its end.
    for each in failed:
        gap_s = max((each.next_success_s or 0.0) - each.retry_starts_s[-1], 0.0)
        ends[each.incident] = min(ends.get(each.incident, math.inf), gap_s)
    faults = [
        _Fault((each.next_success_s or 0) - ends[each.incident], each.next_success_s or 0, each.ran_s)
        for each in failed
    ]
    new = next(
        (
            each
            for each in _longer_policies(context, step, retry)
            if _simulate(each, faults, 1).recovered >= 0.9
        ),
        None,
    )
    if new is None:
        return None
    best, worst = _simulate(new, faults, 0), _simulate(new, faults, 1)
    saving = (
        "SELECT id AS execution_id, "  # noqa: S608
        f"{best.recovered * len(failed) / sum(not each.has_recovered for each in chains)} AS saved "
        f"FROM executions WHERE {context.executions_filter(context.versions_of(step.id))} AND status = 'failed' "
        f"AND error_step = {sql_literal(step.id)} AND id IN ({retry_chains_sql(context, step)} "
        "SELECT execution_id FROM tries WHERE outcome = 'failed')"
    )
    if not (saved := estimate_gain(context, step.id, saving, "failed")).is_at_least(0.1):
        return None
    prediction = saved.to_prediction(
        "failed", "", "no failure", certain_share=worst.recovered / best.recovered
    )
    lasts = format_number(median(each.most_s for each in faults))
    text = (
        f"{len(failed):,} ran out of attempts in {count_incidents(failed):,} outages, {lasts} s before the "
        "outages ended"
    )
    return context.make_finding(
        f"waits:{step.id}",
        _title(step, retry, new),
        _edits(context, step, retry, new),
        prediction,
        _query_evidence(context, step).evidence(text, len(failed)),
        steps=(step.id,),
        assumes=(
            "future outages last as long as past ones",
            "a call that failed during an outage succeeds after it",
        ),
        could_differ=("executions that currently fail would complete",),
        costs=(f"during an outage, an execution waits about {format_number(worst.took_s)} s",),
    )


def suggest_longer_backoff(
    context: RuleContext, step: OutlineStep, retry: RetryPolicy, chains: list[RetryChain]
) -> RuleFinding | None:
    """Suggest a longer first delay if early retries fail and later ones succeed."""
    recovered = [each for each in chains if each.has_recovered]
    if len(recovered) < CHAINS_MIN or not _recovers_late(chains, recovered):
        return None
    faults = [
        _Fault([0.0, *each.retry_starts_s][-2], each.retry_starts_s[-1], each.ran_s) for each in recovered
    ]
    new = next(
        (
            each
            for each in _longer_policies(context, step, retry)
            if _simulate(each, faults, 0.5).retries <= 1.3
        ),
        None,
    )
    if new is None:
        return None
    retries = fmean(len(each.retry_starts_s) for each in recovered)
    most, least = (retries - _simulate(new, faults, at).retries for at in (0, 1))
    saving = (
        f"{retry_chains_sql(context, step)} SELECT execution_id, "  # noqa: S608
        f"{most} AS saved FROM tries WHERE status = 'completed'"
    )
    if least < 0.5 or not (saved := estimate_gain(context, step.id, saving, "attempts")).is_at_least(0.02):
        return None
    took_s = fmean(each.most_s for each in faults)
    later_s = _simulate(new, faults, 1).took_s - took_s
    text = (
        f"{len(recovered):,} recovered after an average of {format_number(took_s)} s and "
        f"{format_number(retries)} retries"
    )
    each = saved.per_affected
    return context.make_finding(
        f"waits:{step.id}",
        _title(step, retry, new),
        _edits(context, step, retry, new),
        saved.to_prediction(
            "attempts",
            step.id,
            format_reduction(each * least / most, each, "attempts"),
            certain_share=least / most,
        ),
        _query_evidence(context, step).evidence(text, len(recovered)),
        steps=(step.id,),
        assumes=("recovery depends on elapsed time, not on the number of attempts",),
        could_differ=("retries outlast longer faults, so executions that currently fail may complete",),
        costs=(f"recovery takes up to {format_number(later_s)} s longer",) if later_s > 0.01 else (),
    )


def suggest_shorter_backoff(
    context: RuleContext, step: OutlineStep, retry: RetryPolicy, chains: list[RetryChain]
) -> RuleFinding | None:
    """Suggest a shorter first delay if the first retry would have succeeded much sooner.

    The later delays grow faster, so that the retries still cover the same total time.
    """
    first_s = _ceiling_s(retry, 1)
    if first_s < _LONG_WAIT_S or len(chains) < CHAINS_MIN:
        return None
    if sum(each.wait_s > first_s * 1.1 + 0.1 for each in chains) > 0.1 * len(chains):
        return None  # The service requested these delays with Retry-After.
    shorter = (round_up(first_s / times) for times in (10, 6, 4))
    new_s, why = next(
        ((each, why) for each in shorter if (why := _short_fault_evidence(chains, each))), (0.0, "")
    )
    if not why:
        return None
    new = replace(retry, initial_interval_s=new_s)
    if retry.max_attempts > 2 and (context.outline.guard_of(step, "retry") is None or retry.multiplier > 1):
        new = _match_total_delay(new, retry)
    ratios = [_ceiling_s(new, at) / _ceiling_s(retry, at) for at in range(1, _attempt_count(retry))]
    saving = (
        f"SELECT execution_id, retried_s * (1 - coalesce({ratios}[attempt], 1)) AS saved "  # noqa: S608
        f"FROM steps WHERE {context.step_filter(step.id)} AND status = 'retried'"
    )
    saved = estimate_gain(context, step.id, saving)
    if saved.per_affected < 0.5 or not saved.is_at_least(0.1):
        return None
    return context.make_finding(
        f"waits:{step.id}",
        _title(step, retry, new),
        _edits(context, step, retry, new),
        saved.to_prediction(
            "mean_s",
            step.id,
            format_reduction(saved.per_affected * 0.8, saved.per_affected, "s"),
            certain_share=0.8,
        ),
        _query_evidence(context, step).evidence(f"{len(chains):,} failures; {why}", len(chains)),
        steps=(step.id,),
        assumes=(f"a fault usually ends within {duration_literal(new_s)}",),
        could_differ=(
            f"the total backoff is up to {format_number(_total_delay_s(new))} s instead of "
            f"{format_number(_total_delay_s(retry))} s, which may change whether retries outlast a fault",
        ),
    )


def _short_fault_evidence(chains: Sequence[RetryChain], after_s: float) -> str:
    """Return the evidence that faults end within `after_s`, or an empty string if there is none."""

    def first_retry_successes(some: Sequence[RetryChain]) -> int:
        return sum(each.has_recovered and len(each.retry_starts_s) == 1 for each in some)

    usual = first_retry_successes(chains) / len(chains)
    if wilson(first_retry_successes(chains), len(chains), Z_90)[0] < 0.6:
        return ""
    soon = [each for each in chains if each.wait_s <= after_s]
    if len(soon) >= 5:
        is_alike = wilson(first_retry_successes(soon), len(soon), Z_90)[
            0
        ] >= 0.6 * usual and first_retry_successes(soon) >= 0.9 * usual * len(soon)
        return (
            f"{first_retry_successes(soon):,} of {len(soon):,} retries within {duration_literal(after_s)} "
            "succeeded" * is_alike
        )
    successes = sum(each.next_success_s is not None and each.next_success_s <= after_s for each in chains)
    if wilson(successes, len(chains), Z_90)[0] < 0.7:
        return ""
    return (
        f"the first retry succeeded in {format_percent(usual)} of cases; {successes:,} times, another call "
        f"succeeded within {duration_literal(after_s)}"
    )


def _recovers_late(chains: Sequence[RetryChain], recovered: Sequence[RetryChain]) -> bool:
    early_s = sorted(each.retry_starts_s[-1] for each in recovered)[len(recovered) // 5]
    made = [
        sum((at < early_s) == is_early for each in chains for at in each.retry_starts_s)
        for is_early in (1, 0)
    ]
    early = sum(each.retry_starts_s[-1] < early_s for each in recovered)
    return wilson(len(recovered) - early, made[1], Z_90)[0] > 2 * wilson(early, made[0], Z_90)[1]


def _longer_policies(context: RuleContext, step: OutlineStep, retry: RetryPolicy) -> Iterator[RetryPolicy]:
    """Yield policies with increasing first delays. A guard's jitter cannot be changed."""
    jitter = retry.jitter if context.outline.guard_of(step, "retry") else min(retry.jitter, _JITTER)
    first_s = round_up(max(_ceiling_s(retry, 1) * 2, 0.05))
    while first_s <= _FIRST_WAIT_S_MAX[context.outline.language_version]:
        longest_s = max(retry.max_interval_s, first_s)
        yield replace(retry, initial_interval_s=first_s, max_interval_s=longest_s, jitter=jitter)
        first_s = round_up(first_s * 1.15)


def _match_total_delay(new: RetryPolicy, old: RetryPolicy) -> RetryPolicy:
    """Return the new policy with the smallest multiplier at which its total delay reaches the old one's."""
    while _total_delay_s(new) < _total_delay_s(old) and new.multiplier < 100:
        new = replace(new, multiplier=round_up(new.multiplier * 1.15))
    return new


def _simulate(policy: RetryPolicy, faults: Sequence[_Fault], at: float) -> _RetryStatistics:
    """Simulate the faults under a policy. `at`, from 0 to 1, is where each fault ends between its bounds."""
    rng, some = random.Random(0), faults[:: -(-len(faults) // _SIMULATED_FAULTS_MAX)]  # noqa: S311
    rounds = [*some] * (_SIMULATED_FAULTS_MAX // len(some))
    retries, recovered, took_s = 0, 0, 0.0
    for fault in rounds:
        now_s, over_s = -fault.ran_s, fault.least_s + at * (fault.most_s - fault.least_s)
        for failures in range(1, _attempt_count(policy)):
            now_s += fault.ran_s + retry_delay_s(policy, failures, rng.random())
            retries += 1
            if now_s >= over_s:
                recovered += 1
                break
        took_s += now_s
    return _RetryStatistics(retries / len(rounds), recovered / len(rounds), took_s / len(rounds))


def _attempt_count(policy: RetryPolicy) -> int:
    return min(policy.max_attempts, _SIMULATED_ATTEMPTS_MAX)


def _ceiling_s(policy: RetryPolicy, failures: int) -> float:
    return retry_delay_s(policy, failures, 1.0)


def _total_delay_s(policy: RetryPolicy) -> float:
    return sum(_ceiling_s(policy, failures) for failures in range(1, _attempt_count(policy)))


def _title(step: OutlineStep, old: RetryPolicy, new: RetryPolicy) -> str:
    return f"{step.id}: first wait {duration_literal(_ceiling_s(old, 1))} -> {duration_literal(new.initial_interval_s)}"


def _edits(context: RuleContext, step: OutlineStep, old: RetryPolicy, new: RetryPolicy) -> list[SetField]:
    guard = context.outline.guard_of(step, "retry")
    guard_fields = {
        "initial_interval_s": "initial_delay",
        "max_interval_s": "max_delay",
        "multiplier": "multiplier",
    }
    edits = []
    for name in (*guard_fields, "jitter"):
        if (value := getattr(new, name)) == getattr(old, name):
            continue
        if guard is None:
            edits.append(set_field(step.id, f"policy.retry.{name}", value))
        else:
            edits.append(
                set_field(
                    guard.id,
                    f"data.{guard_fields[name]}",
                    duration_literal(value) if name[-2:] == "_s" else value,
                )
            )
    return edits


def _query_evidence(context: RuleContext, step: OutlineStep) -> RuleQueryResult:
    return context.query(f"""\
{retry_chains_sql(context, step)}
SELECT least(attempt, {_SIMULATED_ATTEMPTS_MAX}) AS attempt, count(*) AS made,
  count(*) FILTER (status = 'completed') AS cured,
  count(*) FILTER (status IN ('failed', 'dead_letter')) AS gave_up,
  round(median(greatest(epoch(ready_at) - epoch(failed_at), 0)), 3) AS median_s_after_the_failure,
  round(min(epoch(ready_at) - epoch(failed_at)) FILTER (status = 'completed'), 3) AS soonest_cure_s
FROM tries WHERE {CHAIN_ENDED_SQL} GROUP BY 1 ORDER BY 1""")  # noqa: S608
