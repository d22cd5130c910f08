"""Evaluates SLOs on each voter, reports the observations, and starts the notification workflow of a breach.

`state.py` decides what counts as a breach. The monitor holds nothing that another voter would need. A breach with a
pending notification is in the replicated state, and any voter that finds it starts the workflow, under the same
idempotency key.
"""

from __future__ import annotations

import logging
import math
import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from node.api.shared.analytics_query import CATCHING_UP, TenantScope
from node.api.shared.notifications import notification_request, start_notification
from node.authorization.caller import Caller
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import StartRequest
from node.errors import NotFound, ThaiyyalError, Unavailable
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.saved_queries.named_rows import TenantNameKey
from node.features.analytics.slos.analytics_queries import CountSloOutcomes
from node.features.analytics.slos.burn_rate import WINDOWS_S, SloStatus
from node.features.analytics.slos.notification import build_breach_inputs
from node.features.analytics.slos.queries import (
    GetSlo,
    RecordSloBurnMutation,
    RecordSloNotificationMutation,
    RecordSloQuietMutation,
)
from node.features.analytics.slos.state import SLOS, Slo, SloBreach
from node.features.analytics.slos.status import build_count_request, build_slo_status, count_overdue
from node.system.beat import until_beat
from node.telemetry.metrics import SERIES_MAX

log = logging.getLogger(__name__)

EVALUATE_EVERY_S: Final = 15.0
BUDGET_REFRESH_S: Final = 300.0
"""How often an SLO's whole period is counted. That opens weeks of files, while the windows need only a day's."""
BREACH_REFRESH_S: Final = 60.0
"""How often an ongoing breach is confirmed, which costs one command each time."""
_IDLE_POLL_S: Final = 5.0
"""How often an idle monitor checks, on the node's shared timer, whether any SLO exists."""
_LONGEST_WINDOW_S: Final = max(WINDOWS_S.values())


class _Observation(NamedTuple):
    """An SLO's last evaluated status. `whole_at` is when its whole period was last counted."""

    status: SloStatus
    whole_at: float


class SloMonitor:
    """Evaluates SLOs and holds this voter's latest observations. `AnalyticsService` creates one on every node."""

    def __init__(self, tables: AnalyticsQueryRouter) -> None:
        self._tables = tables
        self._node = tables.node
        self._observations: dict[TenantNameKey, _Observation] = {}
        self._problem = ""

    async def run(self) -> None:
        """Evaluate SLOs until cancelled. Returns immediately on a node without tables."""
        node, coordinator = self._node, self._node.coordinator
        while coordinator is not None and not node.site.is_witness:
            if SLOS.of(coordinator.state) and node.node_id in node.voters() and not node.watch.is_standby():
                await self._evaluate_all(coordinator)
                await until_beat(EVALUATE_EVERY_S)
            else:
                self._observations = {}
                await until_beat(_IDLE_POLL_S)

    async def _evaluate_all(self, coordinator: Coordinator) -> None:
        """Evaluate the SLOs of all tenants. A failure is retried in the next round, and does not block
        other tenants.
        """
        observations: dict[TenantNameKey, _Observation] = {}
        problem = ""
        try:
            for key, slo in list(SLOS.of(coordinator.state).items()):
                if slo.unnotified_breach is not None and coordinator.serves(key[0]):
                    await self._notify_if_pending(key)
            as_of = await self._complete_until()
        except ThaiyyalError as error:
            problem = error.message
        else:
            for tenant in sorted(filter(coordinator.serves, SLOS.of(coordinator.state).tenants())):
                try:
                    observations |= await self._evaluate_tenant(coordinator, tenant, as_of)
                except ThaiyyalError as error:
                    problem = error.message
        if problem and not self._problem:
            about = {"event": "analytics.goals_unseen", "error": problem}
            log.warning("this voter cannot evaluate the SLOs; retrying", extra=about)
        self._observations, self._problem = observations, problem

    async def _complete_until(self) -> float:
        """Return the time up to which this voter's replica and tables are complete. Raises Unavailable."""
        freshness = (await self._tables.fetch_status(self._node.node_id)).freshness
        since = freshness.complete_until - _LONGEST_WINDOW_S
        # Other voters evaluate the SLOs meanwhile. A permanent gap must not silence all SLOs.
        if any(gap.why in CATCHING_UP and gap.until >= since for gap in freshness.gaps):
            raise Unavailable("its analytics tables do not have the last few hours yet")
        return freshness.complete_until

    async def _evaluate_tenant(
        self, coordinator: Coordinator, tenant: str, as_of: float
    ) -> dict[TenantNameKey, _Observation]:
        rows = SLOS.of(coordinator.state)
        slos = [((tenant, name), rows[tenant, name]) for name in rows.names(tenant)]
        if not slos:
            return {}
        known = {
            key: before
            for key, slo in slos
            if (before := self._observations.get(key)) and before.status.terms == slo.terms
            if before.whole_at > as_of - BUDGET_REFRESH_S
        }
        observations = await self._count(coordinator, slos, as_of, known if len(known) == len(slos) else {})
        if any(
            observations[key].whole_at < as_of
            and observations[key].status.burning
            and slo.would_start_breach(as_of)
            for key, slo in slos
        ):
            # A new breach must report the current budget.
            observations = await self._count(coordinator, slos, as_of, {})
        for key, _ in slos:
            # Another voter may have reported first.
            if (slo := SLOS.of(coordinator.state).get(key)) is not None:
                await self._report(key, slo, observations[key].status, as_of)
        return observations

    async def _count(
        self,
        coordinator: Coordinator,
        slos: Sequence[tuple[TenantNameKey, Slo]],
        as_of: float,
        known: dict[TenantNameKey, _Observation],
    ) -> dict[TenantNameKey, _Observation]:
        """Count the outcomes for one tenant's SLOs.

        `known` has an earlier observation for every SLO, or is empty. If it is empty, the whole period is counted too.
        """
        tenant, whole_s = slos[0][0][0], 0.0 if known else math.inf
        requests = [build_count_request(tenant, slo.terms, as_of, whole_s=whole_s) for _, slo in slos]
        late = await count_overdue(coordinator.state, requests, as_of)
        response = await self._tables.run_local_query(
            CountSloOutcomes(requests, late.applied, as_of), TenantScope(tenant)
        )
        observations = {}
        for (key, slo), ended, live in zip(slos, response.value, late.counted, strict=True):
            status = build_slo_status(slo.terms, ended, live)
            if known:
                observations[key] = _Observation(
                    replace(status, whole=known[key].status.whole), known[key].whole_at
                )
            else:
                observations[key] = _Observation(status, as_of)
        return observations

    async def _report(self, key: TenantNameKey, slo: Slo, status: SloStatus, as_of: float) -> None:
        """Report an observation to the leader, but only if it would change the state."""
        about = {"tenant": key[0], "goal": key[1]}
        if status.is_quiet:
            if slo.would_end_breach(as_of) and await self._node.call_leader(
                RecordSloQuietMutation(*key, as_of, status.terms)
            ):
                log.info("an SLO breach has ended", extra={"event": "analytics.goal_quiet", **about})
        elif (breach := slo.open_breach) is not None:
            if as_of >= breach.seen_at + BREACH_REFRESH_S:
                await self._node.call_leader(RecordSloBurnMutation(*key, as_of, status, ""))
        elif status.burning and slo.would_start_breach(as_of):
            id = secrets.token_hex(12)
            decided = await self._node.call_leader(RecordSloBurnMutation(*key, as_of, status, id))
            if decided is not None and decided.breach is not None and decided.breach.id == id:
                log.warning(
                    "an SLO is breached: its error budget is burning too fast",
                    extra={"event": "analytics.goal_burns", **about},
                )
                await self._notify(key, decided)

    async def _notify_if_pending(self, key: TenantNameKey) -> None:
        """Send a breach notification if the leader confirms that it is still pending.

        This replica may be days behind, and the idempotency key of the original start may have expired.
        """
        with suppress(NotFound):
            [(_, slo)] = (await self._node.call_leader(GetSlo(*key))).slos
            await self._notify(key, slo)

    async def _notify(self, key: TenantNameKey, slo: Slo) -> None:
        """Start the notification workflow and record the outcome.

        Errors that leave the outcome unknown are raised, so that the start is retried.
        """
        if (breach := slo.unnotified_breach) is None:
            return
        execution_id, problem = await start_notification(
            self._node.start, build_notification_request(key, slo.notify, breach), slo.changed_by
        )
        if execution_id or problem != breach.problem:
            await self._node.call_leader(
                RecordSloNotificationMutation(*key, breach.id, execution_id, problem)
            )

    def metric_values(self) -> dict[str, Any]:
        """Return the SLO metrics. If there are too many SLOs, burning ones come first, then those with the least
        budget.
        """
        coordinator = self._node.coordinator
        if coordinator is None or not (slos := SLOS.of(coordinator.state)):
            return {}
        observations = {key: each.status for key, each in self._observations.items() if key in slos}
        left = {key: status.budget_left for key, status in observations.items()}
        reported = sorted(slos, key=lambda key: (not slos[key].open_breach, left.get(key, 1.0), key))
        del reported[SERIES_MAX:]
        return {
            "goal_burning": {key: int(slos[key].open_breach is not None) for key in reported},
            "goal_budget_left": {key: left[key] for key in reported if key in observations},
            "goal_burn_rate": {
                (*key, window): observations[key].rate(window)
                for key in reported
                if key in observations
                for window in WINDOWS_S
            },
        }


def build_notification_request(key: TenantNameKey, notify: str, breach: SloBreach) -> StartRequest:
    """Return the start request for a breach. It creates one execution, however many times any voter sends it."""
    tenant, name = key
    inputs = build_breach_inputs(name, breach.since, breach.standing)
    return notification_request(
        notify, inputs, f"goal/{breach.id}", Caller(f"goal:{name}", tenant, "", "goal")
    )
