"""The response types of the SLO routes."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from node.api.shared.analytics_query import Freshness
from node.features.analytics.saved_queries.named_rows import TenantNameKey
from node.features.analytics.slos.burn_rate import WINDOW_PAIRS, SloStatus
from node.features.analytics.slos.state import Slo, SloBreach
from node.schema.json_fields import Count, Doc, Flattened, from_fields, schema_name


@schema_name("GoalWindow")
class WindowRate(Struct, frozen=True):
    """The burn rate in one window."""

    window: Annotated[str, Doc("`5m`, `30m`, `1h` or `6h`.")]
    executions: Count
    missed: Count
    rate: Annotated[float, Doc("The burn rate: the misses as a multiple of the allowed misses.")]


@schema_name("GoalBurn")
class BurnAlert(Struct, frozen=True):
    """The state of the alert for one pair of windows."""

    short: WindowRate
    long: WindowRate
    threshold: Annotated[float, Doc("The burn rate that both windows must reach for a breach.")]
    burning: bool


@schema_name("GoalStanding")
class ErrorBudget(Struct, frozen=True):
    """An SLO's outcomes, remaining error budget and burn rates."""

    executions: Annotated[Count, Doc("The number of executions that met or missed the SLO within `over_s`.")]
    met: Count
    missed: Annotated[Count, Doc("The sum of `failed`, `slow` and `late`.")]
    failed: Annotated[Count, Doc("Executions that failed within the time limit.")]
    slow: Annotated[Count, Doc("Executions that ended too late, with any status.")]
    late: Annotated[Count, Doc("Executions that are still running and already too late.")]
    share: Annotated[
        float | None, Doc("The fraction of executions that met the SLO. Null if there are no executions.")
    ]
    budget_left: Annotated[
        float,
        Doc(
            "The fraction of the error budget that is left: 1 if none is used, negative if the SLO is not met."
        ),
    ]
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
    burning: Annotated[
        bool,
        Doc("Whether a pair of windows has reached its burn rate threshold, or a breach has not ended yet."),
    ]
    standing: Annotated[
        ErrorBudget | None,
        Doc("The error budget. Null only in the response to `PUT`, if the analytics tables are unavailable."),
    ]
    breach: Annotated[SloBreach | None, Doc("The most recent breach.")]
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
