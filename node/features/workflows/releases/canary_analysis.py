"""Canary analysis: decides from a release's counters whether to advance, complete or roll back.

This module is pure and part of `apply`, so changing a constant here changes the rules of the state machine.

Confidence intervals use all started executions, and not only the evaluated ones. Failures arrive sooner than successes,
so among the evaluated ones the newer version would always look worse.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from node.authorization.tenants import name_of
from node.coordinator.prediction.proportions import wilson
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.resources.releases import HELD, SHARE_SCALE, CanaryRelease, OutcomeTally
from node.coordinator.state.state import State
from node.coordinator.state.tables import SLICES
from node.features.workflows.releases.table import COUNTS, release_s_max, sum_tallies

SLOW_S_MIN: Final = 10.0
SLOW_TIMES: Final = 3
BAD_MIN: Final = 3
"""The minimum number of bad executions for a rollback.

A release is checked every second. With the intervals alone, an equally good version would be rolled back twice as often
(ADR 0045).
"""

GROW, COMPLETE, ROLL_BACK, EXPIRE = "grow", "complete", "turn_back", "expire"
GIVE_WAY: Final = "give_way"
"""The action that ends an optimizer experiment because of someone else's change, without blaming its version."""
WAITS_FOR_ANALYTICS: Final = "the tables, to compare both versions in what was promised"
"""The last condition that an experiment waits for, in each step in which both versions get starts."""


class CanaryVerdict(NamedTuple):
    """The result of canary analysis. An empty `action` means no change, and `why` then says what it waits for."""

    action: str
    why: str


def bad_rate_interval(tally: OutcomeTally) -> tuple[float, float]:
    """Return the Wilson confidence interval of the share of bad executions."""
    return wilson(tally.bad, _started_count(tally))


def slow_after_s(*tallies: OutcomeTally) -> float:
    """Return the active time above which an execution is too slow; 0 until one of the old version has completed."""
    took = sum_tallies(tallies).took
    left = -(-sum(took.values()) * 95 // 100)
    for ms in sorted(took):
        left -= took[ms]
        if left <= 0:
            return max(SLOW_S_MIN, SLOW_TIMES * ms / 1000)
    return 0.0


def release_tallies(state: State, key: str, release: CanaryRelease) -> tuple[OutcomeTally, OutcomeTally]:
    """Return the tallies of the old and the new version since the release started."""
    if release.counted is not None:
        return release.counted
    slices = [found for each in range(SLICES) if (found := COUNTS.of(state).get((key, release.number, each)))]
    old, new = sum_tallies(each.old for each in slices), sum_tallies(each.new for each in slices)
    old.under_way = len(pending_executions(state, key, release, release.old))
    new.under_way = len(pending_executions(state, key, release, release.new))
    return old, new


def pending_executions(state: State, key: str, release: CanaryRelease, version: int) -> dict[str, Execution]:
    """Return one version's executions that have not been evaluated yet, oldest first."""
    return COUNTS.of(state).pending.get((*name_of(key), release.number, version), {})


def baseline_tally(release: CanaryRelease, old: OutcomeTally) -> OutcomeTally:
    """Return the baseline: the old version's executions during the release, which meet the same outages.

    While there are too few of them, those from before the release are added.
    """
    return old if old.judged >= release.terms.judged_min else sum_tallies((old, release.earlier))


def verdict_in(state: State, key: str, release: CanaryRelease, now: float) -> CanaryVerdict:
    """Return the current verdict on a running release."""
    old, new = release_tallies(state, key, release)
    oldest = next(iter(pending_executions(state, key, release, release.new).values()), None)
    return verdict(
        release, baseline_tally(release, old), new, now, now if oldest is None else oldest.created_at
    )


def verdict(
    release: CanaryRelease, old: OutcomeTally, new: OutcomeTally, now: float, oldest_at: float
) -> CanaryVerdict:
    """Compute a verdict from tallies. `oldest_at` is the start of the new version's oldest unevaluated execution."""
    comparison = f"{_describe_tally(new, release.new)}, and {_describe_tally(old, release.old)}"
    # An old version without executions counts as having one good one, or nothing could be clearly worse.
    is_clearly_worse = bad_rate_interval(new)[0] > wilson(old.bad, max(_started_count(old), 1))[1]
    if is_clearly_worse and new.bad >= min(BAD_MIN, release.terms.judged_min):
        return CanaryVerdict(ROLL_BACK, comparison)
    waits_for = _waits_for(release, old, new, now, oldest_at, comparison)
    if not waits_for:
        return CanaryVerdict(COMPLETE if release.share == SHARE_SCALE else GROW, comparison)
    if now >= release.began_at + release_s_max:
        return CanaryVerdict(EXPIRE, f"after {release_s_max / 86_400:g} days it still waited for {waits_for}")
    return CanaryVerdict("", waits_for)


def _waits_for(
    release: CanaryRelease,
    old: OutcomeTally,
    new: OutcomeTally,
    now: float,
    oldest_at: float,
    comparison: str,
) -> str:
    least, due = release.terms.judged_min, release.since + release.terms.every_s
    if release.status == HELD:
        return "somebody to let it go on"
    if new.judged < least:
        so_far = f"{new.judged} of {least} are judged" + (
            f", {new.under_way} under way" if new.under_way else ""
        )
        return f"executions of version {release.new}: {so_far}" + (
            "" if _started_count(new) else ", none has started"
        )
    if _may_be_worse(old, new, least):
        return f"a clear difference, or none: {comparison}"
    if now < due:
        return "the end of this step's time"
    # Do not advance past hanging executions. The leader counts them as slow within a second.
    if oldest_at < due and now < due + max(release.slow_s, SLOW_S_MIN) + 2:
        return f"the last executions of version {release.new} that began in this step"
    if release.has_promise and release.share < SHARE_SCALE and release.vouched <= release.step:
        return WAITS_FOR_ANALYTICS
    return ""


def _may_be_worse(old: OutcomeTally, new: OutcomeTally, least: int) -> bool:
    """Return whether the new bad rate exceeds the old interval, among either evaluated or all executions.

    With few old executions, the interval is so wide that anything would pass, so their actual rate is used.
    """
    for of_old, of_new in ((old.judged, new.judged), (_started_count(old), _started_count(new))):
        most = wilson(old.bad, of_old)[1] if old.judged >= least else old.bad / max(of_old, 1)
        if new.bad / of_new > most:
            return True
    return False


def _started_count(tally: OutcomeTally) -> int:
    return tally.judged + tally.under_way


def _describe_tally(tally: OutcomeTally, version: int) -> str:
    if not _started_count(tally):
        return f"version {version} has no executions"
    kinds = (
        (tally.failed, "failed"),
        (tally.dead_letters, "with dead letters"),
        (tally.terminated, "terminated"),
        (tally.slow, "too slow"),
        (tally.refused, "refused for their inputs"),
    )
    why = ", ".join([f"{count} {kind}" for count, kind in kinds if count])
    return f"version {version} has {tally.bad} bad of {_started_count(tally)}" + (f" ({why})" if why else "")
