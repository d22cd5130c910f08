"""The response types of the SLO routes."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from node.analytics_query import Freshness
from node.features.analytics.saved_queries.named_rows import TenantNameKey
from node.features.analytics.slos.burn_rate import WINDOW_PAIRS, SloStatus
from node.features.analytics.slos.state import Slo, SloBreach
from node.json_fields import Count, Doc, Flattened, from_fields, schema_name


@schema_name("GoalWindow")
class WindowRate(Struct, frozen=True):
    """The burn rate in one window."""

    window: Annotated[str, Doc("`5m`, `30m`, `1h` or `6h`.")]
    executions: Count
    missed: Count
    rate: Annotated[float, Doc("Misses, as a multiple of those that are allowed.")]


@schema_name("GoalBurn")
class BurnAlert(Struct, frozen=True):
    """The state of the alert for one pair of windows."""

    short: WindowRate
    long: WindowRate
    threshold: Annotated[float, Doc("The rate that both windows have to reach.")]
    burning: bool


@schema_name("GoalStanding")
class ErrorBudget(Struct, frozen=True):
    """An SLO's outcomes, remaining error budget and burn rates."""

    executions: Annotated[Count, Doc("Those that have met or missed it, within `over_s`.")]
    met: Count
    missed: Annotated[Count, Doc("The sum of the next three.")]
    failed: Annotated[Count, Doc("Failed, in time.")]
    slow: Annotated[Count, Doc("Ended too late, in whichever way.")]
    late: Annotated[Count, Doc("Under way, and too late already.")]
    share: Annotated[float | None, Doc("Of those that have met it; null without executions.")]
    budget_left: Annotated[float, Doc("1: nothing is used; below 0 the goal is not met.")]
    burns: list[BurnAlert]

    @classmethod
    def of(cls, status: SloStatus) -> ErrorBudget:
        """Compute the figures from a status."""
        rates = {
            name: WindowRate(name, count.executions, count.missed, status.rate(name))
            for name, count in status.windows.items()
        }
        burns = [
            BurnAlert(rates[pair.short], rates[pair.long], status.threshold(pair), status.burns(pair))
            for pair in WINDOW_PAIRS
        ]
        whole = status.whole
        share = whole.met / whole.executions if whole.executions else None
        return from_fields(cls, whole, share=share, budget_left=status.budget_left, burns=burns)


@schema_name("Goal")
class SloView(Struct, frozen=True):
    """An SLO with its current status."""

    name: str
    tenant: str
    slo: Flattened[Slo]
    burning: Annotated[bool, Doc("A pair of windows burns, or a breach has not ended yet.")]
    standing: Annotated[
        ErrorBudget | None, Doc("Null only in the answer to `PUT`, when the tables cannot be asked.")
    ]
    breach: Annotated[SloBreach | None, Doc("The last one.")]
    freshness: Flattened[Freshness | None]

    @classmethod
    def of(
        cls, key: TenantNameKey, slo: Slo, status: SloStatus | None, freshness: Freshness | None = None
    ) -> SloView:
        """Combine a stored SLO with its status, which is None if the tables are unavailable."""
        tenant, name = key
        burning = slo.open_breach is not None or bool(status and status.burning)
        return cls(
            name, tenant, slo, burning, ErrorBudget.of(status) if status else None, slo.breach, freshness
        )


@schema_name("GoalPage")
class SloPage(Struct, frozen=True):
    """One page of SLOs."""

    items: list[SloView]
    cursor: str | None
    freshness: Flattened[Freshness]
