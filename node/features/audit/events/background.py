"""Reports each node's settings once after startup, and records expired API tokens on the leader."""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime
from typing import Final

from node.authorization.caller import Caller
from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.auth.api_tokens import ALL_TENANTS
from node.errors import ThaiyyalError
from node.features.audit.events.queries import ReportNodeSettings
from node.features.audit.events.state import EXPIRED_TOKENS, ExpireApiToken
from thaiyyal._backoff import Backoff

log = logging.getLogger(__name__)

FIRST_POLL_S: Final = 0.1
POLL_S: Final = 10.0
"""The longest polling interval.

The interval starts at `FIRST_POLL_S` and doubles, so that even a short-lived node reports its settings.
"""


class AuditEventRecorder(BackgroundService):
    """The background service that records a node's settings and, on the leader, token expiries."""

    is_cluster_wide = True

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._has_reported = False

    async def run(self) -> None:
        """Poll until cancelled."""
        node, backoff = self._node, Backoff(FIRST_POLL_S, POLL_S)
        while True:
            await asyncio.sleep(backoff.advance())
            try:
                await self._report_settings()
                if node.coordinator is not None and node.coordinator.is_leading:
                    await record_expired_tokens(node.coordinator, node)
            except ThaiyyalError as error:
                log.debug(
                    "could not record events in the audit log; will retry",
                    extra={"event": "audit.told_later", "error": error.message},
                )

    async def _report_settings(self) -> None:
        if self._has_reported:
            return
        try:
            settings = await asyncio.to_thread(self._node.changed_settings)
        except OSError as error:
            log.warning(
                "could not record the node's settings in the audit log; will retry",
                extra={"event": "audit.settings_not_told", "error": str(error)},
            )
            return
        await self._node.call_leader(ReportNodeSettings(self._node.node_id, settings))
        self._has_reported = True


async def record_expired_tokens(leader: Coordinator, context: NodeContext) -> None:
    """Write one audit record for each newly expired token, visible to the admins of the token's tenant."""
    recorded, now = EXPIRED_TOKENS.of(leader.state), leader.cluster_clock.now()
    tokens = leader.state.access.tokens.values()
    for token in [token for token in tokens if token.expires_at <= now and token.id not in recorded]:
        if context.partitions.directory.placement_of(token.tenant).partition != context.partition.name:
            continue
        node = Caller(
            f"node:{context.node_id}", CLUSTER if token.tenant == ALL_TENANTS else token.tenant, "", "node"
        )
        about = f"ended {datetime.fromtimestamp(token.expires_at, UTC):%F %T} UTC"
        await leader.commands.propose(ExpireApiToken(token.id, about), caller=node)
