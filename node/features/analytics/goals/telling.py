"""What the workflow gets that is started for a breach."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final

from node.features.analytics.goals.burning import PAIRS, WINDOWS_S, Count, Standing, Terms


def inputs_of(name: str, since: float, standing: Standing) -> dict[str, Any]:
    """Of nothing but the breach as it began: every voter that starts it has to give the same."""
    terms, pair = standing.terms, standing.burning or PAIRS[0]
    recent, left = standing.windows[pair.long], standing.budget_left
    budget = f"{left:.0%} of its budget are left" if left > 0 else "its budget is spent"
    return {
        "goal": name,
        "workflow": terms.workflow,
        "text": f"The goal {name} burns: {recent.missed} of {recent.executions} executions of {terms.workflow} "
        f"have missed it within {pair.long}, and {budget}.",
        "since": datetime.fromtimestamp(int(since), UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "share": terms.share,
        "within_s": terms.within_s,
        "over_s": terms.over_s,
        "executions": standing.whole.executions,
        "missed": standing.whole.missed,
        "budget_left": left,
        "window": pair.long,
        "burn_rate": standing.rate(pair.long),
        "threshold": standing.threshold(pair),
        "burn_rates": {window: standing.rate(window) for window in WINDOWS_S},
    }


def specimen_of(name: str, terms: Terms) -> dict[str, Any]:
    """Inputs as they may come, to see whether a workflow takes them."""
    count = Count(met=4, failed=3)
    return inputs_of(name, 0.0, Standing(terms, count, dict.fromkeys(WINDOWS_S, count)))


INPUTS: Final = frozenset(specimen_of("", Terms("", 0.0, 0.5, 1.0)))
"""Their names."""
