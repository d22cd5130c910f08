"""Decides which verdicts of the canary analysis the leader proposes.

The verdict that `apply` checks counts a running execution as not failed. That favours the version that fails later,
for example after more retries. The leader therefore postpones a rollback that depends on this assumption. It only
withholds a proposal, so these rules can change without a new cluster feature level.
"""

from __future__ import annotations

from node.coordinator.prediction.proportions import wilson
from node.coordinator.state.resources.releases import CanaryRelease, OutcomeTally
from node.coordinator.state.state import State
from node.features.workflows.releases import canary_analysis
from node.features.workflows.releases.table import release_s_max


def verdict_to_propose(
    state: State, key: str, release: CanaryRelease, now: float
) -> canary_analysis.CanaryVerdict:
    """Return the verdict on a running release, without an action if a rollback would be premature."""
    verdict = canary_analysis.verdict_in(state, key, release, now)
    if verdict.action == canary_analysis.ROLL_BACK and now < release.began_at + release_s_max:
        old, new = canary_analysis.release_tallies(state, key, release)
        if may_catch_up(canary_analysis.baseline_tally(release, old), new, release.earlier):
            return canary_analysis.CanaryVerdict(
                "", f"the running executions of version {release.old}: {verdict.why}"
            )
    return verdict


def may_catch_up(old: OutcomeTally, new: OutcomeTally, earlier: OutcomeTally) -> bool:
    """Return whether the intervals overlap if running executions bring `old` up to its earlier failure rate."""
    started = old.judged + old.under_way
    usual = earlier.bad * started / max(earlier.judged, 1)
    expected = min(max(usual, old.bad), old.bad + old.under_way)
    return canary_analysis.bad_rate_interval(new)[0] <= wilson(expected, max(started, 1))[1]
