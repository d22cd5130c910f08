"""The `retries` rule: removes useless retries, and fits retry delays to the duration of faults.

A retry is useless if its error code never recovered, or if no attempt that late ever succeeded.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from node.coordinator.prediction.proportions import Z_90, wilson
from node.features.optimizer.outline import OutlineStep
from node.features.optimizer.patches import set_field
from node.features.optimizer.rules import _backoff
from node.features.optimizer.rules._gains import estimate_gain, format_percent, format_reduction
from node.features.optimizer.rules._retry_chains import (
    CHAIN_ENDED_SQL,
    CHAINS_MIN,
    chains_of,
    count_incidents,
    retry_chains_sql,
)
from node.features.optimizer.rules.rule import RuleContext, sql_literal
from node.features.optimizer.suggestion import RuleFinding, SetField
from node.language.messages import RetryPolicy

_ATTEMPTS_MAX: Final = 250_000
"""The most attempts that this rule analyzes. It is low because the rule scans them several times."""
_RETRIES_MIN: Final = 30
_RETRIES_FOR_AUTO: Final = 100
_INCIDENTS_MIN: Final = 5
"""The fewest incidents that count as evidence. Fewer may be outages that outlasted the retries."""
_GAIN_MIN: Final = 0.01
_CODES_MAX: Final = 20
_ATTEMPT_NUMBER_MAX: Final = 50
_CODE_CHARS_MAX: Final = 200
"""The length at which the analytics tables truncate error codes."""
_AMBIGUOUS_CODES: Final = {
    "http_status": "429, 502 and 503, which are transient",
    "http_failed": "a broken connection or a timeout",
    "step_failed": "any exception",
    "sub_workflow_failed": "any failure of the other workflow",
    "timeout": "a temporarily slow service",
    "connection_failed": "a server restart",
    "unavailable": "a server restart",
    "rate_limited": "a short burst",
    "limit_exceeded": "a temporarily occupied slot",
    "outcome_unknown": "a lost worker",
}
"""Error codes that also cover transient faults, whatever the history shows."""


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield one kind of change for each step. Any remaining problem is found after that change."""
    steps = [
        each
        for each in context.outline.steps.values()
        if each.task_steps[-1] == each.id and (each.segment.effect != "wait" or len(each.task_steps) == 1)
    ]
    steps = [each for each in steps if each.policy.retry]
    context = context.newest(_ATTEMPTS_MAX) if steps else context
    retried = f"count(*) FILTER (status = 'retried') >= {CHAINS_MIN}"
    for step in context.busiest(steps, retried):
        assert step.policy.retry is not None
        if step.policy.retry.max_attempts > 1:
            yield from _find_for_step(context, step, step.policy.retry)


def _find_for_step(context: RuleContext, step: OutlineStep, retry: RetryPolicy) -> Iterator[RuleFinding]:
    chains = chains_of(context, step)
    if len(chains) < CHAINS_MIN:
        return
    [(tasks,)] = context.tables.rows(
        f"SELECT count(*) FROM steps WHERE {context.step_filter(step.id)} AND status <> 'retried'"  # noqa: S608
    )
    if _backoff.is_outage(chains, max(tasks, len(chains))):
        found = _backoff.suggest_outage_backoff(context, step, retry, chains)
    elif hopeless := list(_suggest_non_retryable(context, step, retry)):
        yield from hopeless
        return
    else:
        found = (
            _backoff.suggest_longer_backoff(context, step, retry, chains)
            or _suggest_fewer_attempts(context, step, retry)
            or _backoff.suggest_shorter_backoff(context, step, retry, chains)
        )
    if found is not None:
        yield found


def _suggest_non_retryable(
    context: RuleContext, step: OutlineStep, retry: RetryPolicy
) -> Iterator[RuleFinding]:
    result = context.query(f"""\
{retry_chains_sql(context, step)}
SELECT error_code, count(DISTINCT chain) AS failures, count(*) AS retries,
  count(DISTINCT chain) FILTER (outcome = 'completed') AS cured,
  count(DISTINCT chain) FILTER (last_code <> error_code) AS ended_with_another_code,
  count(*) FILTER (lost) AS lost
FROM tries WHERE status = 'retried' AND error_code IS NOT NULL AND {CHAIN_ENDED_SQL}
GROUP BY 1 ORDER BY retries DESC, 1 LIMIT {_CODES_MAX}""")  # noqa: S608
    for stats in result.rows:
        code = stats["error_code"]
        if (
            stats["cured"]
            or stats["lost"]
            or stats["failures"] < CHAINS_MIN
            or stats["retries"] < _RETRIES_MIN
        ):
            continue
        if code in retry.non_retryable or code == "out_of_memory" or len(code) >= _CODE_CHARS_MAX:
            continue  # The policy is not what retries it, or the code is truncated.
        condition = f"status = 'retried' AND error_code = {sql_literal(code)}"
        is_spread = count_incidents(chains_of(context, step, condition)) >= _INCIDENTS_MIN
        edit = _exclude_code_edit(context, step, retry, code, result.rows)
        if edit is None or (code in _AMBIGUOUS_CODES and not is_spread):
            continue
        saving = (
            f"{retry_chains_sql(context, step)} SELECT execution_id, 1 AS saved FROM tries "  # noqa: S608
            f"QUALIFY seq > min(seq) FILTER ({condition}) OVER (PARTITION BY chain) AND step = {sql_literal(step.id)}"
        )
        if not (saved := estimate_gain(context, step.id, saving, "attempts")).is_at_least(_GAIN_MIN):
            continue
        differs = (
            [f"`{code}` also covers {_AMBIGUOUS_CODES[code]}: that would not be retried either"]
            if code in _AMBIGUOUS_CODES
            else []
        )
        if stats["ended_with_another_code"]:
            differs.append(
                f"{stats['ended_with_another_code']:,} ended with a different error code, and would now end "
                "with this one"
            )
        if edit.step != step.id:
            differs.append("error codes that have not occurred yet are not retried either")
        yield context.make_finding(
            f"code:{step.id}:{code}",
            f"{step.id}: do not retry `{code}`",
            [edit],
            saved.to_prediction(
                "attempts", step.id, format_reduction(saved.per_affected, saved.per_affected, "attempts")
            ),
            result.evidence(f"{stats['retries']:,} retries, 0 succeeded", stats["retries"]),
            steps=(step.id,),
            doubt=next(iter(differs), "") or _weak_evidence_reason(stats["retries"], is_spread=is_spread),
            assumes=(_no_recovery_assumption(stats["failures"]),),
            could_differ=tuple(differs),
        )


def _exclude_code_edit(
    context: RuleContext, step: OutlineStep, retry: RetryPolicy, code: str, stats: list[dict[str, Any]]
) -> SetField | None:
    """Return an edit that stops retries for the code, or None if that cannot be expressed.

    A `retry` guard can only list the errors to retry, as substrings of codes and messages.
    """
    guard = context.outline.guard_of(step, "retry")
    if guard is None:
        return set_field(step.id, "policy.retry.non_retryable", [*retry.non_retryable, code])
    recovered = sorted(each["error_code"] for each in stats if each["cured"])
    retry_on = [part for part in retry.retry_on or recovered if part not in code]
    if len(stats) >= _CODES_MAX or retry_on == list(retry.retry_on) != []:
        return None  # More codes may have recovered, or this error is retried because of its message.
    if not all(any(part in each for part in retry_on) for each in recovered):
        return None
    if not retry_on:
        return set_field(guard.id, "data.max_attempts", 1)
    return set_field(guard.id, "data.retry_on_errors", retry_on)


def _suggest_fewer_attempts(
    context: RuleContext, step: OutlineStep, retry: RetryPolicy
) -> RuleFinding | None:
    result = context.query(f"""\
{retry_chains_sql(context, step)}
SELECT least(attempt, {_ATTEMPT_NUMBER_MAX}) AS attempt, count(*) AS made,
  count(*) FILTER (status = 'completed') AS cured,
  count(*) FILTER (error_code <> last_code) AS ended_with_another_code
FROM tries WHERE attempt > 1 AND {CHAIN_ENDED_SQL} GROUP BY 1 ORDER BY 1""")  # noqa: S608
    helped = [each for each in result.rows if each["cured"]]
    if not helped or helped[-1]["attempt"] == _ATTEMPT_NUMBER_MAX:
        return None
    last = helped[-1]["attempt"]
    max_attempts = last + (helped[-1]["cured"] < 5)  # If recoveries are sparse, allow one more attempt.
    beyond = [each["made"] for each in result.rows if each["attempt"] > max_attempts]
    if (
        max_attempts >= retry.max_attempts
        or not beyond
        or beyond[0] < CHAINS_MIN
        or sum(beyond) < _RETRIES_MIN
    ):
        return None
    earlier = [each for each in result.rows if each["attempt"] <= last]
    usual = sum(each["cured"] for each in earlier) / sum(each["made"] for each in earlier)
    if wilson(0, sum(beyond), Z_90)[1] > usual / 2:
        return None  # The sample is too small to expect a recovery.
    if count_incidents(chains_of(context, step, f"attempt > {max_attempts}")) < _INCIDENTS_MIN:
        return None
    saving = (
        "SELECT execution_id, 1 AS saved FROM steps WHERE "  # noqa: S608
        f"{context.step_filter(step.id)} AND attempt > {max_attempts}"
    )
    if not (saved := estimate_gain(context, step.id, saving, "attempts")).is_at_least(_GAIN_MIN):
        return None
    others = sum(each["ended_with_another_code"] for each in result.rows if each["attempt"] == max_attempts)
    differs = (f"{others:,} would end with a different error code",) if others else ()
    guard = context.outline.guard_of(step, "retry")
    field = (step.id, "policy.retry.max_attempts") if guard is None else (guard.id, "data.max_attempts")
    return context.make_finding(
        f"attempts:{step.id}",
        f"{step.id}: max_attempts {retry.max_attempts} -> {max_attempts}",
        [set_field(*field, max_attempts)],
        saved.to_prediction(
            "attempts", step.id, format_reduction(saved.per_affected, saved.per_affected, "attempts")
        ),
        result.evidence(f"{sum(beyond):,} retries after attempt {max_attempts}, 0 succeeded", sum(beyond)),
        steps=(step.id,),
        doubt=next(iter(differs), "") or _weak_evidence_reason(sum(beyond), is_spread=True),
        assumes=(
            _no_recovery_assumption(beyond[0]),
            "no outage occurs that only the later attempts would outlast",
        ),
        could_differ=differs,
    )


def _weak_evidence_reason(retries: int, *, is_spread: bool) -> str:
    if retries < _RETRIES_FOR_AUTO:
        return "few retries have been observed"
    return "" if is_spread else "it failed on only a few occasions, which may have been outages"


def _no_recovery_assumption(failures: int) -> str:
    return (
        "failures that never recovered will not recover in the future: fewer than "
        f"{format_percent(wilson(0, failures, Z_90)[1])} of them do"
    )
