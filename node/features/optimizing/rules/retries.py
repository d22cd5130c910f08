"""Codes that another attempt has never cured, attempts beyond the last that ever helped, and waits that do not fit how
long a fault lasts."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from node.features.optimizing.outline import Placed
from node.features.optimizing.patches import set_field
from node.features.optimizing.rules import _waits
from node.features.optimizing.rules._gains import gain, less, percent
from node.features.optimizing.rules._tries import CHAINS_MIN, ENDED, chains_of, spells_of, tries
from node.features.optimizing.rules.rule import Look, quoted
from node.features.optimizing.suggestion import Found, SetField
from node.predicting.shares import Z_90, wilson
from workflow.messages import RetryPolicy

_ATTEMPTS_MAX: Final = 250_000
"""It goes through them several times."""
_RETRIES_MIN: Final = 30
_RETRIES_FOR_AUTO: Final = 100
_SPELLS_MIN: Final = 5
"""What fails on fewer occasions may be an outage that was longer than the waits."""
_GAIN_MIN: Final = 0.01
_CODES_MAX: Final = 20
_ATTEMPTS_TOLD_APART: Final = 50
_CODE_CHARS_MAX: Final = 200
"""The tables cut codes off there."""
_OF_MANY: Final = {
    "http_status": "429, 502 and 503, which pass",
    "http_failed": "a connection that breaks, or a timeout",
    "step_failed": "any exception",
    "sub_workflow_failed": "any failure of the other workflow",
    "timeout": "a service that is slow for a moment",
    "connection_failed": "a restart of the server",
    "unavailable": "a restart of the server",
    "rate_limited": "a short burst",
    "limit_exceeded": "a slot that is taken for a moment",
    "outcome_unknown": "a worker that is lost",
}
"""Codes that stand for passing faults too, whatever has been seen of them."""


def find(look: Look) -> Iterator[Found]:
    """For each step one kind of change: what is left shows after it."""
    steps = [
        each
        for each in look.outline.steps.values()
        if each.together[-1] == each.id and (each.segment.effect != "wait" or len(each.together) == 1)
    ]
    steps = [each for each in steps if each.policy.retry]
    look = look.newest(_ATTEMPTS_MAX) if steps else look
    retried = f"count(*) FILTER (status = 'retried') >= {CHAINS_MIN}"
    for step in look.busiest(steps, retried):
        assert step.policy.retry is not None
        if step.policy.retry.max_attempts > 1:
            yield from _of_step(look, step, step.policy.retry)


def _of_step(look: Look, step: Placed, retry: RetryPolicy) -> Iterator[Found]:
    chains = chains_of(look, step)
    if len(chains) < CHAINS_MIN:
        return
    [(tasks,)] = look.tables.rows(
        f"SELECT count(*) FROM steps WHERE {look.attempts_of(step.id)} AND status <> 'retried'"  # noqa: S608
    )
    if _waits.is_outage(chains, max(tasks, len(chains))):
        found = _waits.outlasting(look, step, retry, chains)
    elif hopeless := list(_never_cured(look, step, retry)):
        yield from hopeless
        return
    else:
        found = (
            _waits.too_short(look, step, retry, chains)
            or _beyond_help(look, step, retry)
            or _waits.too_long(look, step, retry, chains)
        )
    if found is not None:
        yield found


def _never_cured(look: Look, step: Placed, retry: RetryPolicy) -> Iterator[Found]:
    asked = look.ask(f"""\
{tries(look, step)}
SELECT error_code, count(DISTINCT chain) AS failures, count(*) AS retries,
  count(DISTINCT chain) FILTER (outcome = 'completed') AS cured,
  count(DISTINCT chain) FILTER (last_code <> error_code) AS ended_with_another_code,
  count(*) FILTER (lost) AS lost
FROM tries WHERE status = 'retried' AND error_code IS NOT NULL AND {ENDED}
GROUP BY 1 ORDER BY retries DESC, 1 LIMIT {_CODES_MAX}""")  # noqa: S608
    for seen in asked.rows:
        code = seen["error_code"]
        if seen["cured"] or seen["lost"] or seen["failures"] < CHAINS_MIN or seen["retries"] < _RETRIES_MIN:
            continue
        if code in retry.non_retryable or code == "out_of_memory" or len(code) >= _CODE_CHARS_MAX:
            continue  # it is not the policy that repeats it, or it cannot be named
        fits = f"status = 'retried' AND error_code = {quoted(code)}"
        is_spread = spells_of(chains_of(look, step, fits)) >= _SPELLS_MIN
        edit = _without(look, step, retry, code, asked.rows)
        if edit is None or (code in _OF_MANY and not is_spread):
            continue
        saving = (
            f"{tries(look, step)} SELECT execution_id, 1 AS saved FROM tries "  # noqa: S608
            f"QUALIFY seq > min(seq) FILTER ({fits}) OVER (PARTITION BY chain) AND step = {quoted(step.id)}"
        )
        if not (saved := gain(look, step.id, saving, "attempts")).is_at_least(_GAIN_MIN):
            continue
        differs = (
            [f"`{code}` is also {_OF_MANY[code]}: that is not retried either"] if code in _OF_MANY else []
        )
        if seen["ended_with_another_code"]:
            differs.append(
                f"{seen['ended_with_another_code']:,} ended with another code, and would end with this"
            )
        if edit.step != step.id:
            differs.append("codes that have not been seen yet are not retried either")
        yield look.found(
            f"code:{step.id}:{code}",
            f"{step.id}: do not retry `{code}`",
            [edit],
            saved.promise("attempts", step.id, less(saved.each, saved.each, "attempts")),
            asked.evidence(f"{seen['retries']:,} retries, 0 cured", seen["retries"]),
            steps=(step.id,),
            doubt=next(iter(differs), "") or _doubt(seen["retries"], is_spread=is_spread),
            assumes=(_rarely(seen["failures"]),),
            could_differ=tuple(differs),
        )


def _without(
    look: Look, step: Placed, retry: RetryPolicy, code: str, seen: list[dict[str, Any]]
) -> SetField | None:
    """A guard can only name what is worth it, by parts of codes and of texts."""
    guard = look.outline.guard_of(step, "retry")
    if guard is None:
        return set_field(step.id, "policy.retry.non_retryable", [*retry.non_retryable, code])
    cured = sorted(each["error_code"] for each in seen if each["cured"])
    worth = [part for part in retry.retry_on or cured if part not in code]
    if len(seen) >= _CODES_MAX or worth == list(retry.retry_on) != []:
        return None  # there may be more that were cured; or it is retried for its text
    if not all(any(part in each for part in worth) for each in cured):
        return None
    if not worth:
        return set_field(guard.id, "data.max_attempts", 1)
    return set_field(guard.id, "data.retry_on_errors", worth)


def _beyond_help(look: Look, step: Placed, retry: RetryPolicy) -> Found | None:
    asked = look.ask(f"""\
{tries(look, step)}
SELECT least(attempt, {_ATTEMPTS_TOLD_APART}) AS attempt, count(*) AS made,
  count(*) FILTER (status = 'completed') AS cured,
  count(*) FILTER (error_code <> last_code) AS ended_with_another_code
FROM tries WHERE attempt > 1 AND {ENDED} GROUP BY 1 ORDER BY 1""")  # noqa: S608
    helped = [each for each in asked.rows if each["cured"]]
    if not helped or helped[-1]["attempt"] == _ATTEMPTS_TOLD_APART:
        return None
    last = helped[-1]["attempt"]
    most = last + (helped[-1]["cured"] < 5)  # where cures thin out, the next may come a little later
    beyond = [each["made"] for each in asked.rows if each["attempt"] > most]
    if most >= retry.max_attempts or not beyond or beyond[0] < CHAINS_MIN or sum(beyond) < _RETRIES_MIN:
        return None
    earlier = [each for each in asked.rows if each["attempt"] <= last]
    usual = sum(each["cured"] for each in earlier) / sum(each["made"] for each in earlier)
    if wilson(0, sum(beyond), Z_90)[1] > usual / 2:
        return None  # none in so few is no surprise
    if spells_of(chains_of(look, step, f"attempt > {most}")) < _SPELLS_MIN:
        return None
    saving = (
        f"SELECT execution_id, 1 AS saved FROM steps WHERE {look.attempts_of(step.id)} AND attempt > {most}"  # noqa: S608
    )
    if not (saved := gain(look, step.id, saving, "attempts")).is_at_least(_GAIN_MIN):
        return None
    others = sum(each["ended_with_another_code"] for each in asked.rows if each["attempt"] == most)
    differs = (f"{others:,} would end with another code than they did",) if others else ()
    guard = look.outline.guard_of(step, "retry")
    place = (step.id, "policy.retry.max_attempts") if guard is None else (guard.id, "data.max_attempts")
    return look.found(
        f"attempts:{step.id}",
        f"{step.id}: max_attempts {retry.max_attempts} -> {most}",
        [set_field(*place, most)],
        saved.promise("attempts", step.id, less(saved.each, saved.each, "attempts")),
        asked.evidence(f"{sum(beyond):,} retries after attempt {most}, 0 cured", sum(beyond)),
        steps=(step.id,),
        doubt=next(iter(differs), "") or _doubt(sum(beyond), is_spread=True),
        assumes=(_rarely(beyond[0]), "no outage comes that only the later attempts would outlast"),
        could_differ=differs,
    )


def _doubt(retries: int, *, is_spread: bool) -> str:
    if retries < _RETRIES_FOR_AUTO:
        return "few retries have been seen"
    return "" if is_spread else "it has failed on few occasions, which may have been outages"


def _rarely(failures: int) -> str:
    return f"what was never cured will not be: under {percent(wilson(0, failures, Z_90)[1])} of such failures are"
