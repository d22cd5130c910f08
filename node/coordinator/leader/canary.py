"""Decides which verdicts of the canary analysis the leader proposes.

The verdict that `apply` checks counts a running execution as not failed. That favours the version that fails later,
for example after more retries. The leader therefore postpones a rollback that depends on this assumption. It only
withholds a proposal, so these rules can change without a new cluster feature level.
"""

from __future__ import annotations

from node.coordinator.run import judge
from node.coordinator.state.releases import Release, Tally, release_s_max
from node.coordinator.state.state import State
from node.predicting.shares import wilson


def verdict_to_propose(state: State, key: str, release: Release, now: float) -> judge.Verdict:
    """Return the verdict on a running release, without an action if a rollback would be premature."""
    verdict = judge.verdict_in(state, key, release, now)
    if verdict.action == judge.TURN_BACK and now < release.began_at + release_s_max:
        old, new = judge.counted(state, key, release)
        if may_catch_up(judge.compared_with(release, old), new, release.earlier):
            return judge.Verdict("", f"the running executions of version {release.old}: {verdict.why}")
    return verdict


def may_catch_up(old: Tally, new: Tally, earlier: Tally) -> bool:
    """Return whether the intervals overlap if running executions bring `old` up to its earlier failure rate."""
    started = old.judged + old.under_way
    usual = earlier.bad * started / max(earlier.judged, 1)
    expected = min(max(usual, old.bad), old.bad + old.under_way)
    return judge.interval_of(new)[0] <= wilson(expected, max(started, 1))[1]
