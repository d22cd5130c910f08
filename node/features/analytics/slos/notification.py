"""Builds the inputs of the workflow that is started when an SLO is breached."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final

from node.features.analytics.slos.burn_rate import WINDOW_PAIRS, WINDOWS_S, SloCount, SloStatus, SloTerms


def build_breach_inputs(name: str, since: float, status: SloStatus) -> dict[str, Any]:
    """Return the inputs for a breach notification.

    They depend only on the status at the start of the breach, because every voter must send identical inputs.
    """
    terms, pair = status.terms, status.burning or WINDOW_PAIRS[0]
    recent, left = status.windows[pair.long], status.budget_left
    budget = f"{left:.0%} of its error budget is left" if left > 0 else "its error budget is used up"
    return {
        "goal": name,
        "workflow": terms.workflow,
        "text": f"The SLO {name} is breached: {recent.missed} of {recent.executions} executions of "
        f"{terms.workflow} missed it in the last {pair.long}, and {budget}.",
        "since": datetime.fromtimestamp(int(since), UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "share": terms.share,
        "within_s": terms.within_s,
        "over_s": terms.over_s,
        "executions": status.whole.executions,
        "missed": status.whole.missed,
        "budget_left": left,
        "window": pair.long,
        "burn_rate": status.rate(pair.long),
        "threshold": status.threshold(pair),
        "burn_rates": {window: status.rate(window) for window in WINDOWS_S},
    }


def sample_breach_inputs(name: str, terms: SloTerms) -> dict[str, Any]:
    """Return example inputs, used to check that a workflow accepts them."""
    count = SloCount(met=4, failed=3)
    return build_breach_inputs(name, 0.0, SloStatus(terms, count, dict.fromkeys(WINDOWS_S, count)))


BREACH_INPUT_NAMES: Final = frozenset(sample_breach_inputs("", SloTerms("", 0.0, 0.5, 1.0)))
